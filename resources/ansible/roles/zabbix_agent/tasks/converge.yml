- name: Write the agent's host name and per-VM PSK
  ansible.builtin.include_role:
    name: base
    tasks_from: files
  vars:
    base_files_notify: Restart the Zabbix agent
    base_files:
      - path: /etc/zabbix/thems.psk
        group: zabbix
        mode: "640"
        text: "{{ ('agent ' ~ inventory_hostname ~ ' ' ~ lookup('ansible.builtin.file', zabbix_agent_secrets.key_file)) | hash('sha256') }}\n"
      - path: /etc/zabbix/zabbix_agent2.d/thems-name.conf
        text: |
          Hostname={{ inventory_hostname }}
          TLSPSKIdentity={{ inventory_hostname }}
          UserParameter=thems.down,/usr/local/sbin/thems-say services
          UserParameter=thems.heal,/usr/local/sbin/thems-say healed /run/thems-heal
          UserParameter=thems.health,/usr/local/sbin/thems-say health {{ zabbix_agent_health_url }} {{ zabbix_agent_health.status }}
