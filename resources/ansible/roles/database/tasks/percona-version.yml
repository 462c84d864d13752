- name: Read the server's version
  ansible.builtin.command: "{{ database_parts.program }} --version"
  register: database_version
  changed_when: false

- name: Refuse another release series
  ansible.builtin.fail:
    msg: >-
      Found {{ database_version.stdout }}, expected Percona XtraDB Cluster 8.4. In the image, run
      `percona-release setup pxc-84-lts`. See docs/reference/database.md.
  when: "' Ver 8.4.' not in database_version.stdout"
