# Registers essential services (base_services: unit and optional settings). A crashed service is restarted after a
# second, without limit. A stopped one is started by thems.target, which converge.yml starts.
- name: Configure automatic restart of services
  ansible.builtin.command:
    cmd: sh
    stdin: "{{ lookup('ansible.builtin.template', 'services.sh.j2') }}"
  register: base_placed
  changed_when: base_placed.stdout | length > 0
