# Port of the web UI and API on localhost. Access requires SSH to this VM.
zabbix_server_page_port: 8480
# InnoDB buffer pool size of the Zabbix database.
zabbix_server_database_mib: 64
# The random secret from which the account credentials are derived.
zabbix_server_key: "{{ lookup('ansible.builtin.file', zabbix_agent_secrets.key_file) }}"
zabbix_server_accounts:
  page: http://127.0.0.1:{{ zabbix_server_page_port }}
  jobs_token: "{{ ('jobs ' ~ zabbix_server_key) | hash('sha256') }}"
  sender_token: "{{ ('sender ' ~ zabbix_server_key) | hash('sha256') }}"
  operator_password: "{{ ('operator ' ~ zabbix_server_key) | hash('sha256') | truncate(20, true, '') }}"
