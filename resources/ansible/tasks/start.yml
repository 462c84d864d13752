# Covers all services in thems.target; see roles/base/tasks/services.yml.
- name: Start stopped services
  ansible.builtin.raw: |
    set -e
    systemctl enable --quiet --no-reload thems.target
    systemctl daemon-reload
    services=$(systemctl show --property Upholds --value thems.target)
    systemctl list-units --all --plain --no-legend --state inactive,failed $services
    systemctl start thems.target $services
  register: started
  changed_when: started.stdout | length > 0
