- name: Configure ProxySQL for its first start
  ansible.builtin.include_tasks: proxysql-converge.yml
  when: proxy_flavour == 'proxysql'

- name: Configure VIP failover
  ansible.builtin.import_role:
    name: vrrp
    tasks_from: converge
  vars:
    vrrp_name: database
    vrrp_check: "{{ proxy_vrrp_check[proxy_flavour] }}"
    vrrp_ready_check: "{{ proxy_vrrp_ready_check }}"
