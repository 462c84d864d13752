# The binary's SHA-256, and its directory on the control node.
minio_version: ""
minio_programs: ""
# The IP addresses of all four nodes. The first one runs the heals.
minio_nodes: []
minio_port: 9000
minio_health_port: 8404
# The name in every node's certificate, which the load balancers verify.
minio_tls_name: ""
# The jobs create users and buckets.
minio_users: {}
minio_buckets: {}
# Paths on the control node: the storage CA, and the root user's secret key.
store_secrets: {} # noqa: var-naming[no-role-prefix] (shared with the role store)
# Identifies the binary, the secret key and the CA. All running nodes must have the same.
minio_generation: ""
