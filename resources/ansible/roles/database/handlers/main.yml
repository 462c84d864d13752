- name: Reload the database's units
  ansible.builtin.systemd_service:
    daemon_reload: true
  listen: Resume the bake

- name: Restart clustercheck
  ansible.builtin.systemd_service:
    name: clustercheck.service
    state: stopped
    daemon_reload: true
  listen: Resume the bake

- name: Restart the binlog archiver
  ansible.builtin.command: systemctl try-restart thems-binlog.service # noqa: command-instead-of-module
  changed_when: true
  failed_when: false # on a new VM, systemd does not know the unit yet
  listen: Resume the bake

# A stopped member reads them at its start. MariaDB 11.8 has a variable for each provider option, and rejects changes to
# wsrep_provider_options.
- name: Apply the dynamic database settings
  ansible.builtin.shell: |
    set -e
    ask() { {{ database_parts.client }} --batch --skip-column-names --connect-timeout=2 --execute "$1"; }
    case $(ask "SHOW GLOBAL STATUS LIKE 'wsrep_ready'") in *ON) ;; *) exit 0 ;; esac
    ask "SET GLOBAL innodb_io_capacity = {{ database_io_capacity }}"
    if [ -n "$(ask "SHOW GLOBAL VARIABLES LIKE 'wsrep_provider_gcs_fc_limit'")" ]; then
      ask "SET GLOBAL wsrep_provider_gcs_fc_limit = {{ database_fc_limit }}"
      ask "SET GLOBAL wsrep_provider_gcs_fc_factor = {{ database_fc_factor }}"
      ask "SET GLOBAL wsrep_provider_repl_causal_read_timeout = {{ database_causal_read_timeout_s }}"
    else
      ask "SET GLOBAL wsrep_provider_options = 'gcs.fc_limit={{ database_fc_limit }};gcs.fc_factor={{ database_fc_factor }}'"
      ask "SET GLOBAL wsrep_provider_options = 'repl.causal_read_timeout=PT{{ database_causal_read_timeout_s }}S'"
    fi
  changed_when: true
