# Reboots VMs and waits until they are reachable again.
- name: Restart
  hosts: all
  become: true
  gather_facts: false
  tasks:
    - name: Reboot the VM
      ansible.builtin.reboot:
        msg: Reboot after a package upgrade
        # Not the kernel's boot id, which containers share with their host.
        boot_time_command: systemctl show --property=UserspaceTimestamp --value
        reboot_timeout: 600
