- name: Install nginx
  ansible.builtin.include_role:
    name: base
    tasks_from: packages
  vars:
    base_wanted: [nginx]

- name: Configure nginx
  ansible.builtin.template:
    src: nginx.conf.j2
    dest: /etc/nginx/nginx.conf
    mode: "0644"
  notify: Restart nginx

- name: Keep nginx running, with graceful shutdown
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: nginx.service
        probe: http://127.0.0.1:{{ balancer_cache_port }}/alive
        hung_s: 10
        reloads: true
        settings: |
          PIDFile={{ balancer_cache_run }}/nginx.pid
          RuntimeDirectory=nginx
          CacheDirectory=nginx
          ExecStop=
          KillSignal=SIGQUIT
          TimeoutStopSec=45

- name: Purge pages when WordPress changes them
  ansible.builtin.include_role:
    name: page_purge
  vars:
    page_purge_folder: "{{ balancer_cache_folder }}"
    page_purge_url: http://127.0.0.1:{{ balancer_web_port }}/thems-purges
