# HOST[:PORT] of the Zabbix server. Platforms without Zabbix do not include this role.
zabbix_agent_server: ""
# Path on the control node: the secret from which each agent's PSK is derived.
zabbix_agent_secrets: {}
# The tier's health check.
zabbix_agent_health: {port: 80, path: /healthz, status: 200}
zabbix_agent_health_url: http://{{ ansible_host }}:{{ zabbix_agent_health.port }}{{ zabbix_agent_health.path }}
zabbix_agent_wanted: [zabbix-agent2]
