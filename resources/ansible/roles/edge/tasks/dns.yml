# GeoDNS with PowerDNS. It is stateless: all edges have the same zone, and each runs its own health checks.
- name: Install PowerDNS
  ansible.builtin.include_role:
    name: base
    tasks_from: packages
  vars:
    base_wanted: [pdns-server, pdns-backend-bind, pdns-backend-geoip, bind9-host]

- name: List the public IPs, because the local resolver has port 53 on others
  ansible.builtin.command: ip -brief -4 address show scope global up
  register: edge_found
  changed_when: false

- name: Install the GeoIP database
  ansible.builtin.copy:
    src: "{{ edge_countries_file }}"
    dest: "{{ edge_dns }}/countries.mmdb"
    mode: "0644"
  notify: Restart PowerDNS

- name: Configure PowerDNS and the zone
  ansible.builtin.template:
    src: "{{ item }}.j2"
    dest: "{{ edge_dns }}/{{ item }}"
    mode: "0644"
  loop: [pdns.conf, named.conf, shop.zone]
  vars:
    edge_addresses: "{{ edge_found.stdout | regex_findall('[0-9.]+(?=/)') }}"
  notify: Restart PowerDNS

- name: Keep PowerDNS running
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: pdns.service
        probe: run:pdns_control --socket-dir={{ edge_dns_run }} rping
