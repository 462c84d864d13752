- name: Read ProxySQL's version
  ansible.builtin.command: "{{ proxy_program_file }} --version"
  register: proxy_version
  changed_when: false

# Templates and new VMs have no proxysql.db.
- name: Check whether this ProxySQL has been in use
  ansible.builtin.stat:
    path: "{{ proxy_folder }}/proxysql.db"
    get_checksum: false
  register: proxy_database

# A proxy in use must still get new passwords and certificates. `status` and `doctor` warn until it is replaced.
- name: Refuse a vulnerable ProxySQL in a template or a new VM
  vars:
    proxy_found: "{{ (proxy_version.stdout ~ proxy_version.stderr) | regex_findall('ProxySQL version v?([0-9.]+)') }}"
  ansible.builtin.fail:
    msg: >-
      Found ProxySQL {{ proxy_found[0] | default('of an unknown version') }}, expected {{ proxy_minimum_version }} or
      newer (CVE-2026-48773, CVE-2026-102664). Set up its makers' APT repository in the image, and remove any older
      ProxySQL from it. Then run `thems-jobs template build`. See docs/reference/database.md.
  when:
    - not proxy_database.stat.exists
    - proxy_found[0] | default('0') is version(proxy_minimum_version, '<')
