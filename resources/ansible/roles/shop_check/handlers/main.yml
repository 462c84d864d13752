- name: Restart the shop check # noqa: command-instead-of-module (it would start it on a template)
  ansible.builtin.shell: |
    systemctl daemon-reload
    systemctl try-restart thems-shop-check.service
  changed_when: true
  listen: Resume the bake
