- name: Install Apache and PHP
  ansible.builtin.include_role:
    name: base
    tasks_from: packages
  vars:
    base_wanted: "{{ web_packages + ['php-'] | product(web_php_extensions) | map('join') | list }}"

- name: Enable the Apache modules that the shop needs, and disable the others
  ansible.builtin.command: "{{ item }}"
  loop:
    - a2enmod headers proxy_fcgi proxy_http remoteip setenvif
    - a2dismod --force autoindex status
    - a2disconf other-vhosts-access-log serve-cgi-bin
  register: web_switched
  changed_when: "'already' not in web_switched.stdout or 'To activate' in web_switched.stdout"
  notify: Reload Apache

- name: Check the operator's snippets
  ansible.builtin.include_role:
    name: snippets
  when: thems_snippets is defined

# The version is part of the unit and directory names.
- name: Read the PHP version
  ansible.builtin.command: php -r 'echo PHP_MAJOR_VERSION, ".", PHP_MINOR_VERSION;'
  register: web_php
  changed_when: false

- name: Create version-independent links to the PHP-FPM unit and configuration
  ansible.builtin.file:
    src: "{{ item.src }}"
    dest: "{{ item.dest }}"
    state: link
  loop:
    - src: /etc/php/{{ web_php_version }}/fpm
      dest: /etc/thems-php
    - src: /lib/systemd/system/php{{ web_php_version }}-fpm.service
      dest: /etc/systemd/system/php-fpm.service
  loop_control:
    label: "{{ item.dest }}"

# PHP does not run as Apache's user, so that Apache cannot serve files that PHP reads, such as passwords.
- name: Create the users for the shop, staging and the uploads mount
  ansible.builtin.user:
    name: "{{ item }}"
    system: true
    home: /srv/shop
    create_home: false
    shell: /usr/sbin/nologin
  loop: [shop, trial, uploads]

- name: Create the shop's directories
  ansible.builtin.file:
    path: "{{ item.path }}"
    state: directory
    owner: "{{ item.owner | default('root') }}"
    group: "{{ item.group | default('root') }}"
    mode: "{{ item.mode | default('0755') }}"
  loop:
    - path: /srv/shop/releases/placeholder
    - path: /srv/shop/health
    - path: /srv/shop/shared
    - path: /srv/shop/shared/uploads
      owner: shop
    - path: /etc/thems-site
      group: shop
      mode: "0750"
  loop_control:
    label: "{{ item.path }}"

# PHP cannot write here while it is unmounted, so no upload is stranded on one web server.
- name: Create the mount point for the upload buckets
  ansible.builtin.command: install --directory --owner=uploads --mode=0755 /srv/shop/shared/store
  args:
    creates: /srv/shop/shared/store

# A restart would fail the uploads in progress. The next OS upgrade replaces the VM, with connection draining.
- name: Install thems-uploads
  ansible.builtin.copy:
    src: "{{ thems_programs }}/thems-uploads"
    dest: /usr/local/sbin/thems-uploads
    mode: "0755"

- name: Install sendmail for PHP's mail()
  ansible.builtin.copy:
    src: sendmail
    dest: /usr/sbin/sendmail
    mode: "0755"

- name: Create the drop-in directories of the units that run PHP
  ansible.builtin.command: mkdir -p {{ web_sandboxes | join(' ') }}
  args:
    creates: "{{ web_sandboxes[-1] }}"

- name: Sandbox the units that run PHP
  ansible.builtin.copy:
    src: sandbox.conf
    dest: "{{ item }}/sandbox.conf"
    mode: "0644"
  loop: "{{ web_sandboxes }}"
  notify: Restart the blue-green PHP-FPM instances

- name: Install thems-sandbox
  ansible.builtin.copy:
    src: thems-sandbox.sh
    dest: /usr/local/sbin/thems-sandbox
    mode: "0755"

- name: Install thems-release and its helpers
  ansible.builtin.copy:
    src: "{{ item.src }}"
    dest: /usr/local/sbin/{{ item.src | basename }}
    mode: "{{ item.mode }}"
  loop:
    - src: "{{ thems_programs }}/thems-release"
      mode: "0755"
    - src: "{{ thems_programs }}/thems-mounts"
      mode: "0755"
    - src: staging-writes.php
      mode: "0644"
    - src: connect.php
      mode: "0644"
    - src: wordpress.php
      mode: "0644"
    - src: lifecycle.php
      mode: "0644"
    - src: admin-request.php
      mode: "0644"
  loop_control:
    label: "{{ item.src }}"

- name: Install the source of the PHP extension that blocks uploaded code
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: /usr/local/lib/{{ item }}
    mode: "0644"
  loop: [installed-only.c, installed-only.sh]

- name: Build the PHP extension installed_only
  ansible.builtin.command: sh /usr/local/lib/installed-only.sh
  register: web_guard
  changed_when: web_guard.stdout | length > 0
  notify: [Restart the blue-green PHP-FPM instances, Reload PHP-FPM]

- name: Install the placeholder release and the health check
  ansible.builtin.copy:
    src: "{{ item.src }}"
    dest: "{{ item.dest }}"
    mode: "0644"
  loop:
    - src: index.php
      dest: /srv/shop/releases/placeholder/index.php
    - src: connect.php
      dest: /srv/shop/health/connect.php
    - src: healthz.php
      dest: /srv/shop/health/healthz.php
    - src: shop-check.php
      dest: /srv/shop/health/shop-check.php
    - src: purge-log.php
      dest: /srv/shop/health/purge-log.php
    - src: memory.php
      dest: /srv/shop/health/memory.php
  loop_control:
    label: "{{ item.dest }}"

- name: Install the slow page for demonstrations
  ansible.builtin.copy:
    src: slow.php
    dest: /srv/shop/health/slow.php
    mode: "0644"
  when: web_demo_pages

- name: Remove the slow page unless demo pages are enabled
  ansible.builtin.file:
    path: /srv/shop/health/slow.php
    state: absent
  when: not web_demo_pages

# current.sock points to the live PHP-FPM instance, and next.sock to the idle one.
- name: Serve the placeholder until a release is deployed
  ansible.builtin.command: ln -s {{ item.value }} /srv/shop/{{ item.key }}
  args:
    creates: /srv/shop/{{ item.key }}
  loop: "{{ web_links | dict2items }}"
  vars:
    web_links:
      current: releases/placeholder
      next: releases/placeholder
      current.sock: /run/php/shop-1.sock
      next.sock: /run/php/shop-2.sock
  loop_control:
    label: "{{ item.key }}"

- name: Configure PHP
  ansible.builtin.template:
    src: "{{ item.src }}"
    dest: /etc/thems-php/{{ item.dest }}
    mode: "0644"
  loop:
    - src: php.ini.j2
      dest: conf.d/90-shop.ini
    - src: pool-common.conf.j2
      dest: pool.d/00-common.conf
    - src: pool.conf.j2
      dest: shop.conf
  loop_control:
    label: "{{ item.dest }}"
  notify: [Restart the blue-green PHP-FPM instances, Reload PHP-FPM]

- name: Install the unit of the blue-green PHP-FPM instances
  ansible.builtin.template:
    src: shop-php@.service.j2
    dest: /etc/systemd/system/shop-php@.service
    mode: "0644"
  notify: Restart the blue-green PHP-FPM instances

- name: Install the thems-uploads unit
  ansible.builtin.template:
    src: thems-uploads.service.j2
    dest: /etc/systemd/system/thems-uploads.service
    mode: "0644"
  notify: Reload the systemd units

- name: Allow other users to access the FUSE mount
  ansible.builtin.lineinfile:
    path: /etc/fuse.conf
    line: user_allow_other

- name: Rotate the PHP-FPM logs
  ansible.builtin.copy:
    dest: /etc/logrotate.d/shop-php
    content: |
      /var/log/php-shop-fpm.log /var/log/php-shop-slow.log {
          rotate 12
          weekly
          missingok
          notifempty
          compress
          delaycompress
          postrotate
              systemctl kill --signal=USR1 --kill-whom=main 'shop-php@*' || true
          endscript
      }
    mode: "0644"

- name: Remove the default pool and the default site
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop:
    - /etc/thems-php/pool.d/www.conf
    - /etc/apache2/sites-enabled/000-default.conf
  notify: [Reload PHP-FPM, Reload Apache]

- name: Keep PHP-FPM and Apache running, with graceful shutdown of Apache first
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: php{{ web_php_version }}-fpm.service
        probe: fastcgi:/run/php/health.sock
        settings: |
          # Debian's unit registers its default socket in /etc, which is read-only in the sandbox.
          ExecStartPost=
          ExecStopPost=
          PrivateTmp=yes
          KillSignal=SIGQUIT
          TimeoutStopSec={{ web_stop_limit_s + 5 }}
          OOMPolicy=continue
      - unit: shop-php@1.service
        probe: fastcgi:/run/php/shop-1.sock
        live_link: /srv/shop/current.sock  # a probe would keep the idle instance's workers alive
        hung_s: 15
        # All workers may wait for the database. PHP-FPM ends such requests itself, also those next in the queue.
        restart_s: "{{ 2 * web_page_limit_s + 20 }}"
      - unit: shop-php@2.service
        probe: fastcgi:/run/php/shop-2.sock
        live_link: /srv/shop/current.sock
        hung_s: 15
        restart_s: "{{ 2 * web_page_limit_s + 20 }}"
      - unit: apache2.service
        probe: http://127.0.0.1:8099
        hung_s: 20
        settings: |
          # apachectl graceful-stop returns at once, and systemd would then kill the remaining requests.
          ExecStop=
          KillSignal=SIGWINCH
          TimeoutStopSec={{ web_stop_limit_s + 5 }}
          [Unit]
          After=php{{ web_php_version }}-fpm.service shop-php@1.service shop-php@2.service

- name: Balance reads across the database nodes
  ansible.builtin.include_tasks: readers.yml
  when: web_site | length > 0

- name: Install the WP-Cron runner
  ansible.builtin.template:
    src: "{{ item }}.j2"
    dest: /etc/systemd/system/{{ item }}
    mode: "0644"
  loop: [thems-events.service, thems-events.timer]

- name: Keep the WP-Cron timer running
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: thems-events.timer

- name: Configure Apache
  ansible.builtin.template:
    src: "{{ item.src }}"
    dest: /etc/apache2/{{ item.dest }}
    mode: "0644"
  loop:
    - src: ports.conf.j2
      dest: ports.conf
    - src: shop.conf.j2
      dest: sites-enabled/shop.conf
  loop_control:
    label: "{{ item.dest }}"
  notify: Reload Apache
