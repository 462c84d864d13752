- name: Refuse a VM with SeaweedFS' data
  ansible.builtin.command: test ! -e /var/lib/thems-store/cluster.json
  changed_when: false

- name: Install OpenSSL
  ansible.builtin.include_role:
    name: base
    tasks_from: packages
  vars:
    base_wanted: [openssl]

- name: Create the object storage user
  ansible.builtin.user:
    name: thems-store
    system: true
    home: /var/lib/thems-store
    create_home: false
    shell: /usr/sbin/nologin

- name: Create the directories
  ansible.builtin.file:
    path: "{{ item.path }}"
    state: directory
    owner: "{{ item.owner | default('root') }}"
    group: thems-store
    mode: "0750"
  loop:
    - path: /etc/thems-store
    - path: /usr/local/lib/minio
    - path: /var/lib/thems-store
    - path: /var/lib/thems-store/minio
      owner: thems-store

# Each binary has its own name. A node that crashes restarts with the one that its peers run.
# The health check keeps its old version until the next boot. A restart would mark all nodes down at once.
- name: Install MinIO and thems-store
  ansible.builtin.copy:
    src: "{{ item.src }}"
    dest: "{{ item.dest }}"
    mode: "0755"
  loop:
    - src: "{{ minio_programs }}/minio"
      dest: /usr/local/lib/minio/{{ minio_version }}
    - src: "{{ thems_programs }}/thems-minio"
      dest: /usr/local/sbin/thems-store
  loop_control:
    label: "{{ item.dest }}"

- name: Install the units
  ansible.builtin.template:
    src: "{{ item }}.j2"
    dest: /etc/systemd/system/{{ item }}
    mode: "0644"
  loop: [minio.service, minio-watch.service]

- name: Keep the health check running
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: minio-watch.service
        probe: http://127.0.0.1:{{ minio_health_port }}  # a GET would wait for MinIO
      - unit: minio.service
        on_demand: true
        probe: https://127.0.0.1:{{ minio_port }}/minio/health/live
        hung_s: 60
