# HOST:PORT of the log server. Platforms without one do not include this role.
log_shipper_to: ""
# The name in the log server's certificate.
log_shipper_server_name: logs
# Paths on the control node: the directory with vlagent, and the CA for the mTLS certificates.
log_shipper_programs: ""
log_shipper_secrets: {}
# Checksum of the binaries, so that an update marks the VMs as out of date.
log_shipper_programs_digest: ""
# Disk buffer for log server outages. vlagent allocates it in 500 MB chunks and drops the oldest when it is full.
log_shipper_queue: 1GB
# The tier's health check.
log_shipper_health: {port: 80, path: /healthz, status: 200}
# Spool directory: rsyslog writes the entries here, and vlagent ships them.
log_shipper_folder: /var/log/thems
