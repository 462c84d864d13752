# Debian stable's Zabbix goes months without fixes, unlike its backports. All other packages stay on stable.
- name: Install Zabbix packages from Debian backports
  ansible.builtin.shell: |
    set -euo pipefail
    export DEBIAN_FRONTEND=noninteractive
    missing=$(dpkg-query --show --showformat='${db:Status-Status}\n' $wanted 2>&1 | grep -vx installed || true)
    if [ -z "$missing" ]; then exit; fi
    apt() { apt-get -q --yes -o DPkg::Lock::Timeout=300 -o DPkg::Use-Pty=0 "$@"; }
    cat > /etc/apt/preferences.d/thems-zabbix << 'END'
    Package: zabbix-*
    Pin: release a=*-backports
    Pin-Priority: 500
    END
    apt update
    if ! grep -rqs -e -backports /etc/apt/sources.list /etc/apt/sources.list.d; then
      . /etc/os-release
      apt-get indextargets --format 'deb $(REPO_URI) $(RELEASE)-backports main' 'Created-By: Packages' 'Origin: Debian' \
        'Component: main' "Release: $VERSION_CODENAME" | sort -u > /etc/apt/sources.list.d/thems-backports.list
      apt update
    fi
    apt install --no-install-recommends $wanted
  args:
    executable: /bin/bash
  environment:
    wanted: "{{ zabbix_agent_wanted | join(' ') }}"
  register: zabbix_agent_installed
  changed_when: zabbix_agent_installed.stdout | length > 0
