#!/bin/sh
# With mitogen, stderr of Ansible's `raw` is "Shared connection to HOST closed.", and the real error is in stdout.
#
# A strategy plugin should change speed, not results. But mitogen behaves like `ssh -tt`, even with usetty off and
# even without SSH. A report that shows a failed task's stderr therefore suggests a network fault.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv .
bin/pip install --quiet --disable-pip-version-check ansible-core==2.19.14 mitogen==0.3.54
echo "version: ansible-core 2.19.14, mitogen 0.3.54"
cat >play.yml <<'END'
- hosts: all
  gather_facts: false
  tasks:
    - {raw: "echo the reason >&2", register: said}
    - debug: {msg: "stdout [{{ said.stdout | trim }}] stderr [{{ said.stderr | trim }}]"}
END
seen() {
    LC_ALL=C.UTF-8 ANSIBLE_HOME=home ANSIBLE_SSH_USETTY=false ANSIBLE_STRATEGY=$1 \
        ANSIBLE_STRATEGY_PLUGINS=$(echo "$folder"/lib/*/site-packages/ansible_mitogen/plugins/strategy) \
        bin/ansible-playbook -i here, -c local -e "ansible_python_interpreter=$folder/bin/python" play.yml </dev/null 2>&1 |
        grep -o 'stdout \[.*\]'
}
usual=$(seen linear) quick=$(seen mitogen_linear)
printf 'linear: %s\nmitogen_linear: %s\n' "$usual" "$quick"
if [ "$usual" != "stdout [] stderr [the reason]" ] ||
    [ "$quick" != "stdout [the reason] stderr [Shared connection to here closed.]" ]; then
    echo "This has changed."
    exit 1
fi
