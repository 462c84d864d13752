- name: Install the base packages
  ansible.builtin.include_tasks: packages.yml
  vars:
    base_wanted: "{{ base_packages + (['nftables'] if base_firewall_rules is defined else []) }}"

- name: Disable automatic upgrades
  ansible.builtin.import_tasks: upgrades.yml

- name: Set the time zone to UTC, which all logs use
  ansible.builtin.file:
    src: /usr/share/zoneinfo/{{ base_time_zone }}
    dest: /etc/localtime
    state: link

- name: Allow only key-based SSH logins and strong algorithms, without reverse DNS lookups
  ansible.builtin.copy:
    dest: /etc/ssh/sshd_config.d/20-thems.conf
    content: |
      PasswordAuthentication no
      KbdInteractiveAuthentication no
      UseDNS no
      KexAlgorithms -ecdh-sha2-nistp*,diffie-hellman-group14-*
      MACs -hmac-sha1*,umac-64*
      {{ '# The platform file may pin its ECDSA key.' if thems_role | default == 'edge' else 'HostKeyAlgorithms -*ecdsa*' }}
    mode: "0644"
    validate: /usr/sbin/sshd -t -f %s
  notify: Reload sshd

- name: Create the journald configuration directory
  ansible.builtin.file:
    path: /etc/systemd/journald.conf.d
    state: directory
    mode: "0755"

# With split journal files, rsyslog misses entries in a new file while others are being written, so use one file.
# With the default rate limit, a service that logs 27,000 entries in 30 seconds loses the rest.
- name: Configure journald size, splitting and rate limit
  ansible.builtin.copy:
    dest: /etc/systemd/journald.conf.d/thems.conf
    content: |
      [Journal]
      SystemMaxUse=200M
      RuntimeMaxUse=50M
      SplitMode=none
      RateLimitBurst=100000
    mode: "0644"
  notify: Restart journald

- name: Enable rsyslog, which creates the syslog.service alias for journald
  ansible.builtin.systemd_service:
    name: rsyslog
    enabled: true

- name: Install thems-room (disk usage history)
  ansible.builtin.copy:
    src: room.sh
    dest: /usr/local/sbin/thems-room
    mode: "0755"

- name: Record disk usage daily
  ansible.builtin.copy:
    dest: /etc/systemd/system/thems-room.{{ item.kind }}
    content: |
      [Unit]
      Description=Disk usage history
      {{ item.settings }}
    mode: "0644"
  loop:
    - kind: service
      settings: "[Service]\nType=oneshot\nExecStart=/usr/local/sbin/thems-room note"
    - kind: timer
      settings: "[Timer]\nOnCalendar=daily\nRandomizedDelaySec=1h\n[Install]\nWantedBy=multi-user.target"
  loop_control:
    label: "{{ item.kind }}"

- name: Install thems-heal (restart of services that hang)
  ansible.builtin.copy:
    src: "{{ item.src }}"
    dest: "{{ item.dest }}"
    mode: "{{ item.mode }}"
  loop:
    - src: "{{ thems_programs }}/thems-heal"
      dest: /usr/local/sbin/thems-heal
      mode: "0755"
    - src: heal.service
      dest: /etc/systemd/system/thems-heal.service
      mode: "0644"
  loop_control:
    label: "{{ item.dest }}"
  notify: Restart thems-heal

- name: Keep SSH, rsyslog, thems-heal and the disk usage timer running
  ansible.builtin.import_tasks: services.yml
  vars:
    base_services:
      - unit: ssh.service
      - unit: rsyslog.service
      - unit: thems-heal.service
      - unit: thems-room.timer
    base_seal_commands: rm -rf /var/lib/thems/room /var/lib/thems/certificates
