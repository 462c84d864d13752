- name: Restart the health check # noqa: command-instead-of-module (it does not run in a template)
  ansible.builtin.command: systemctl try-restart minio-watch.service
  changed_when: true
