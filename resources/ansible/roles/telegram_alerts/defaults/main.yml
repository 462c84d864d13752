# The chat to notify, and paths on the control node: token_file (the bot token); for an existing Zabbix server also
# zabbix_token_file, and zabbix_ca_file if it uses a private CA.
telegram_alerts_chat: ""
telegram_alerts_secrets: {}
# URL of the Telegram Bot API.
telegram_alerts_address: https://api.telegram.org
# URL of a runbook, with {name} for its name.
telegram_alerts_runbook_url: ""
# Time zone for notifications.
telegram_alerts_zone: UTC
# URL of the Zabbix API. For a local server, the role zabbix_server writes the token.
telegram_alerts_zabbix: http://127.0.0.1:8480/api_jsonrpc.php
telegram_alerts_zabbix_token: "{{ lookup('ansible.builtin.file', telegram_alerts_secrets.zabbix_token_file) }}"
telegram_alerts_zabbix_ca: "{{ lookup('ansible.builtin.file', telegram_alerts_secrets.zabbix_ca_file) }}"
# The notifier's health port on localhost.
telegram_alerts_port: 9441
