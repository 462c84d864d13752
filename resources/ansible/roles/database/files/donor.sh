#!/bin/sh
# Wrapper for MariaDB's SST script wsrep_sst_mariabackup. It removes the donor's fixed ten-second wait for the joiner.
# The donor retries the connection instead: see `sockopt` in common-mariadb.cnf.j2.
own=/usr/bin/wsrep_sst_mariabackup
exec bash -c "$(sed 's/^\( *\)sleep 10$/\1wsrep_log_info "Retrying until the joiner listens"/' "$own")" "$own" "$@"
