store_version: ""
# S3 users and the buckets that each may use. The jobs create the buckets.
store_users: {}
# S3 users that can only add objects, each with [bucket, prefix].
store_uploaders: {}
store_buckets: {}
# Paths on the control node: the storage CA, and the jobs' S3 secret key.
store_secrets: {}
store_key: "{{ lookup('file', store_secrets.key_file) }}"
store_address: "{{ ansible_host }}"
store_name: "{{ inventory_hostname }}"
# Size of a SeaweedFS volume file. Each bucket starts with three.
store_volume_mib: 1024
# The directory on the control node with the SeaweedFS binary.
store_programs: ""
