# Installing the package would start a standalone etcd. `thems-store join` starts the cluster member instead.
- name: Mask the package's etcd service
  ansible.builtin.file:
    src: /dev/null
    dest: /etc/systemd/system/etcd.service
    state: link

- name: Install etcd and OpenSSL
  ansible.builtin.include_role:
    name: base
    tasks_from: packages
  vars:
    base_wanted: [etcd-server, openssl]

- name: Create the object storage user
  ansible.builtin.user:
    name: thems-store
    system: true
    home: /var/lib/thems-store
    create_home: false
    shell: /usr/sbin/nologin

- name: Create the directories
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    owner: "{{ item.startswith('/etc') | ternary('root', 'thems-store') }}"
    group: thems-store
    mode: "0750"
  loop:
    - /etc/thems-store
    - /var/lib/thems-store
    - /var/lib/thems-store/etcd
    - /var/lib/thems-store/filer
    - /var/lib/thems-store/master
    - /var/lib/thems-store/volumes

# Running processes keep the old binary until they restart.
- name: Install SeaweedFS and thems-store
  ansible.builtin.copy:
    src: "{{ item.src }}"
    dest: "{{ item.dest }}"
    mode: "0755"
  loop:
    - src: "{{ store_programs }}/weed"
      dest: /usr/local/bin/weed
    - src: "{{ thems_programs }}/thems-store"
      dest: /usr/local/sbin/thems-store
  loop_control:
    label: "{{ item.dest }}"

- name: Create the filer's drop-in directory
  ansible.builtin.file:
    path: /etc/systemd/system/store@filer.service.d
    state: directory
    mode: "0755"

- name: Install the units and the shared configuration
  ansible.builtin.template:
    src: "{{ item.src }}"
    dest: "{{ item.dest }}"
    mode: "0644"
  loop:
    - src: store.target.j2
      dest: /etc/systemd/system/store.target
    - src: store@.service.j2
      dest: /etc/systemd/system/store@.service
    - src: store-filer.conf.j2
      dest: /etc/systemd/system/store@filer.service.d/stop.conf
    - src: store-empty.service.j2
      dest: /etc/systemd/system/store-empty.service
    - src: store-expire.service.j2
      dest: /etc/systemd/system/store-expire.service
    - src: store-expire.timer.j2
      dest: /etc/systemd/system/store-expire.timer
    - src: filer.toml.j2
      dest: /etc/thems-store/filer.toml
    - src: master.toml.j2
      dest: /etc/thems-store/master.toml
  loop_control:
    label: "{{ item.dest }}"

- name: Link the SeaweedFS configuration directory
  ansible.builtin.file:
    src: /etc/thems-store
    dest: /etc/seaweedfs
    state: link

- name: Keep the version expiry timer running
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: store-expire.timer
