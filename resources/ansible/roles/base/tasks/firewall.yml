# Templates have no rules, so that a clone never starts with outdated ones that exclude the control node.
- name: Load the firewall rules, unless they exclude the control node
  ansible.builtin.command:
    cmd: sh
    stdin: "{{ lookup('ansible.builtin.template', 'firewall.sh.j2') }}"
  register: base_firewall
  changed_when: base_firewall.stdout | length > 0
