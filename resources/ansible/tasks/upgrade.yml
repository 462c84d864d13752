# Installs all upgrades on a template's build VM, or fails. Not left to cloud-init, which reports "done" without a
# mirror. Without --error-on=any, apt-get too succeeds then, and finds no upgrades.
- name: Install all upgrades from the package mirror
  ansible.builtin.shell: |
    set -euo pipefail
    export DEBIAN_FRONTEND=noninteractive UCF_FORCE_CONFFOLD=1 LC_ALL=C.UTF-8
    apt="apt-get -q -y -o DPkg::Lock::Timeout=300 -o DPkg::Use-Pty=0 -o APT::Get::Never-Include-Phased-Updates=true"
    $apt --error-on=any update
    $apt check || dpkg --force-confold --configure --pending  # after a killed build
    $apt -o DPkg::Options::=--force-confold dist-upgrade
    if $apt --simulate dist-upgrade | grep '^Inst ' >&2; then exit 1; fi  # dpkg may skip a package
  args:
    executable: /bin/bash
  register: thems_upgraded
  until: thems_upgraded.rc == 0
  retries: 12
  delay: 5
  changed_when: "'Setting up' in thems_upgraded.stdout"
