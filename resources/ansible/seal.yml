# Removes the state that clones must not share, before a VM becomes a template. Afterwards it can only be shut down.
- name: Seal
  hosts: all
  become: true
  gather_facts: false
  tasks:
    # One script instead of a task per file: it takes seconds, and a partly sealed VM is useless.
    # It first waits for running package installations, which Debian's own timers may have started.
    - name: Remove the VM's identity and history
      ansible.builtin.shell: |
        set -e
        apt-get -q -o DPkg::Lock::Timeout=300 check
        thems-packages record  # needs the package lists, which are deleted below
        services=$(systemctl show --property Upholds --value thems.target)
        systemctl stop thems.target rsyslog.service syslog.socket $services 2>/dev/null || true
        for forget in /usr/local/lib/thems/seal.d/*; do  # base_seal_commands of each role
          [ ! -f "$forget" ] || sh -e "$forget"
        done
        apt-get clean
        find /var/log -type f -delete
        for folder in /var/lib/apt/lists /tmp /var/tmp /var/lib/dhcp /root; do
          [ ! -d "$folder" ] || find "$folder" -mindepth 1 -xdev -type f ! -path "/tmp/ansible*" \
            ! -path "/root/.ansible*" ! -path "/root/.profile" ! -path "/root/.bashrc" -delete
        done
        rm -f /var/lib/systemd/random-seed
        ! command -v cloud-init >/dev/null || cloud-init clean --logs
        rm -f /etc/cloud/cloud-init.disabled /etc/ssh/ssh_host_* /var/lib/dbus/machine-id
        rm -f /home/*/.ssh/authorized_keys  # cloud-init only appends to it, so clones would accept a revoked key
        : > /etc/machine-id
        sync
      changed_when: true
