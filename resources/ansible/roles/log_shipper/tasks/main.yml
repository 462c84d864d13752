# Templates have the binaries and configuration, but no certificate. Until converge.yml runs, logs are only collected.
- name: Install logrotate and OpenSSL
  ansible.builtin.include_role:
    name: base
    tasks_from: packages
  vars:
    base_wanted: [logrotate, openssl]

- name: Create the log shipper's user
  ansible.builtin.user:
    name: thems-logs
    system: true
    home: /var/lib/thems-ship
    create_home: false
    shell: /usr/sbin/nologin

- name: Create the directories
  ansible.builtin.file:
    path: "{{ item.path }}"
    state: directory
    owner: "{{ item.owner | default('root') }}"
    group: thems-logs
    mode: "0750"
  loop:
    - path: /etc/thems-logs
    - path: /var/log/thems
    - path: /var/lib/thems-logs
    - path: /var/lib/thems-ship
      owner: thems-logs
  loop_control:
    label: "{{ item.path }}"

- name: Install vlagent
  ansible.builtin.copy:
    src: "{{ log_shipper_programs }}/vlagent"
    dest: /usr/local/bin/vlagent
    mode: "0755"
  notify: Restart the log shipper

- name: Install the helper scripts and the rsyslog and logrotate configuration
  ansible.builtin.copy:
    src: "{{ item.src }}"
    dest: "{{ item.dest }}"
    mode: "{{ item.mode | default('0644') }}"
  loop:
    - src: unsent.sh
      dest: /usr/local/sbin/thems-unsent
      mode: "0755"
    - src: send-again.sh
      dest: /usr/local/sbin/thems-send-again
      mode: "0755"
    - src: busy.sh
      dest: /usr/local/sbin/thems-busy
      mode: "0755"
    - src: rsyslog.conf
      dest: /etc/thems-logs/rsyslog.conf
    - src: lines.conf
      dest: /etc/thems-logs/lines.conf
    - src: rotate.conf
      dest: /etc/thems-logs/rotate.conf
    # Sorts before Debian's file for HAProxy, which ends with `stop`.
    - src: haproxy.conf
      dest: /etc/rsyslog.d/40-thems-logs.conf
  loop_control:
    label: "{{ item.dest }}"
  notify: Restart the log collector

- name: Install the units
  ansible.builtin.template:
    src: "{{ item }}.j2"
    dest: /etc/systemd/system/{{ item }}
    mode: "0644"
  loop:
    - thems-logs.service
    - thems-ship.service
    - thems-busy.service
    - thems-logs-rotate.service
    - thems-logs-rotate.timer
  notify: [Restart the log collector, Restart the log shipper]

- name: Keep the log services running, and clear their state when sealing
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: thems-logs.service
        probe: "cpu:"
        hung_s: 900  # thems-busy logs every ten minutes
      - unit: thems-ship.service
        probe: http://127.0.0.1:9429/health
        exits: true  # thems-send-again kills it
        hung_s: 60
      - unit: thems-busy.service
        probe: "cpu:"
        hung_s: 180
      - unit: thems-logs-rotate.timer
    base_seal_commands: |
      rm -rf /var/lib/thems-logs/* /var/lib/thems-ship/* /var/log/thems-left.log
      rm -f /etc/thems-logs/*.pem
