# Templates usually have all packages. Then skip apt, which is slow and needs its index and python3-apt.
- name: Check for missing packages
  ansible.builtin.command:
    argv: "{{ ['dpkg-query', '--show', '--showformat=${db:Status-Status}\n'] + base_wanted }}"
  register: base_installed
  changed_when: false
  failed_when: false

- name: Install packages
  ansible.builtin.apt:
    name: "{{ base_wanted }}"
    install_recommends: false
    update_cache: true
    lock_timeout: 300
  when: base_installed.rc != 0 or base_installed.stdout_lines | unique != ['installed']
