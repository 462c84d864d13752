# A masked unit can be neither reloaded nor started. `raw`: starting Python on the VM takes longer than this.
- name: Unmask keepalived
  ansible.builtin.raw: |
    case $(systemctl is-enabled keepalived.service) in
      masked*) systemctl unmask keepalived.service && systemctl unmask --runtime keepalived.service && echo unmasked ;;
    esac
  register: vrrp_unmask
  changed_when: "'unmasked' in vrrp_unmask.stdout"

- name: Configure keepalived
  ansible.builtin.import_role:
    name: base
    tasks_from: files
  vars:
    base_files:
      - path: /etc/keepalived/keepalived.conf
        text: "{{ lookup('template', 'keepalived.conf.j2') }}"
    base_files_notify: Reload keepalived
