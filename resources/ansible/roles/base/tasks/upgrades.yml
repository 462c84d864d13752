# thems-packages reports installed packages and pending upgrades, and changes packages only when a job calls it.
- name: Install thems-packages and disable unattended upgrades
  ansible.builtin.copy:
    src: "{{ item.file }}"
    dest: "{{ item.place }}"
    mode: "{{ item.mode | default('0644') }}"
  loop:
    - file: "{{ thems_programs }}/thems-packages"
      place: /usr/local/sbin/thems-packages
      mode: "0755"
    - file: apt.conf
      place: /etc/apt/apt.conf.d/90thems
    - file: apt-daily.service.d
      place: /etc/systemd/system/
