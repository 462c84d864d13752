// Keeps the old job store-copy working until `jobs-sync apply --disable-orphans`. Its successor is store-replicate.
@Library('thems-jobs') _

storeCopy()
