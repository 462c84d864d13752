# Templates usually have all packages. Then skip apt, which is slow and needs its index and python3-apt.
- name: Check for missing packages
  ansible.builtin.command:
    argv: "{{ ['dpkg-query', '--show', '--showformat=${db:Status-Status}\n'] + base_wanted }}"
  register: base_installed
  changed_when: false
  failed_when: false

# Ansible would install it too, but find it only in the next run.
- name: Install python3-apt
  ansible.builtin.shell: |
    export DEBIAN_FRONTEND=noninteractive
    apt-get -q update
    apt-get -q -y -o DPkg::Lock::Timeout=300 --no-install-recommends install python3-apt
  args:
    creates: /usr/lib/python3/dist-packages/apt/__init__.py
  when: base_installed.rc != 0 or base_installed.stdout_lines | unique != ['installed']

- name: Install packages
  ansible.builtin.apt:
    name: "{{ base_wanted }}"
    install_recommends: false
    update_cache: true
    lock_timeout: 300
  when: base_installed.rc != 0 or base_installed.stdout_lines | unique != ['installed']
