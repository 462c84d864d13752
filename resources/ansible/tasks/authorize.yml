# Makes thems_ssh_key (public, "TYPE BASE64") the only key in the account's authorized_keys, and prints those that it
# removes. This connection stays open, and the next uses the new key. cloud-init also gives root a copy of its key.
- name: Revoke all other SSH keys
  ansible.builtin.raw: |
    set -eu
    user={{ ansible_user | quote }} key={{ thems_ssh_key | quote }}
    [ ! -e /root/.ssh/authorized_keys ] || sed -i '/Please login as the user/d' /root/.ssh/authorized_keys
    cd "$(getent passwd "$user" | cut -d: -f6)/.ssh"
    [ "$(cat authorized_keys)" != "$key" ] || exit 0
    grep -vF "$key" authorized_keys | sed 's/^/revoked: /'
    echo "$key" | install -o "$user" -m 0600 /dev/stdin authorized_keys.new
    sync authorized_keys.new
    mv authorized_keys.new authorized_keys
    sync .
  register: thems_authorized
  changed_when: "'revoked: ' in thems_authorized.stdout"
  when: thems_ssh_key is defined
