# For hosts with a page or media cache. The including role writes /etc/thems-memory.json with the cache locations.
- name: Install thems-memory (cache purge)
  ansible.builtin.copy:
    src: thems-memory
    dest: /usr/local/sbin/thems-memory
    mode: "0755"
