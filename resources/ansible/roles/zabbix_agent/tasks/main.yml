# Templates have the agent and its configuration, but no PSK. It does not start until converge.yml writes one.
- name: Install the Zabbix agent
  ansible.builtin.include_tasks: install.yml

- name: Install thems-say (Zabbix agent checks)
  ansible.builtin.copy:
    src: say.sh
    dest: /usr/local/sbin/thems-say
    mode: "0755"

- name: Configure the Zabbix agent
  ansible.builtin.template:
    src: agent.conf.j2
    dest: /etc/zabbix/zabbix_agent2.d/thems.conf
    mode: "0644"
  notify: Restart the Zabbix agent

- name: Keep the agent running, and clear its identity when sealing
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: zabbix-agent2.service
        probe: "cpu:"  # its port requires the pre-shared key
        settings: |
          [Unit]
          ConditionPathExists=/etc/zabbix/thems.psk
    base_seal_commands: rm -f /etc/zabbix/thems.psk /etc/zabbix/zabbix_agent2.d/thems-name.conf
