"""Former names that running platforms still store. They are translated when they are read."""

# Old command -> new command, in the runs on the log server.
COMMANDS = {"make-ready": "warm-pool", "forget": "purge", "store-copy": "store-replicate", "node": "node-check"}

# Old step name -> new step name. The record's measured durations are translated when it is read.
STEPS = {
    "forget": "drop-claim",
    "reserve": "reserve-vmid",
    "settle": "clear-reservations",
    "configure": "set-hardware",
    "accept": "add-password",
    "revoke": "revoke-password",
    "certify": "issue-certificate",
    "install": "unpack-release",
    "try": "test-release",
    "switch": "activate-release",
    "watch": "watch-errors",
    "prepare": "download-packages",
    "revert": "revert-packages",
    "prove": "verify-backup",
    "halt": "stop-db",
    "empty": "wipe-db",
    "load": "restore-db",
    "admit": "add-backend",
    "await-up": "await-healthy",
    "widen": "raise-weight",
    "withdraw": "drain",
    "restore": "undrain",
    "retire": "remove-backend",
    "await-successor": "await-failover",
    "sign-off": "flush-logs",
    "await-lines": "await-logs",
    "hold": "hold-for-logs",
    "keep": "retain",
    "stand-by": "park",
    "recall": "wake",
    "discard": "destroy-idle",
    "set-aside": "revert-template",
    "grow": "resize-disk",
    "await-grow": "await-resize",
}
