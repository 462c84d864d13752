- name: Restart the health check
  ansible.builtin.command: systemctl try-restart minio-watch.service
  changed_when: true
