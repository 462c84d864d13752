// Keeps the old job make-ready working until `jobs-sync apply --disable-orphans`. Its successor is warm-pool.
@Library('thems-jobs') _

makeReady()
