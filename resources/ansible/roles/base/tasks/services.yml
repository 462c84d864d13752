# Registers essential services. A crashed service is restarted after a second, without limit. A stopped one is started
# by thems.target, which converge.yml starts. One that hangs is restarted by thems-heal.
#
# Each entry of base_services has `unit`, and optionally:
#   settings    more lines for the unit's drop-in
#   on_demand   true: a tool of the role starts and stops the unit, so only thems-heal watches it
#   probe       a request that the service answers by itself, even while its dependencies are down:
#                 http://IP:PORT/PATH or https://…   GET; without a path, OPTIONS *
#                 tcp://IP:PORT, zabbix://IP:PORT    the server's greeting; an empty batch of values
#                 haproxy:SOCKET, fastcgi:SOCKET     `show info`; a free PHP-FPM worker
#                 run:COMMAND, stat:PATH             the command ends; the file system responds
#                 "cpu:"                             for a loop without a socket: it has used the CPU
#   hung_s      seconds without an answer until the service counts as hung (30)
#   restart_s   seconds without an answer until it is restarted (hung_s + 5)
#   reloads     true: after a freeze, a reload replaces its workers, so that its ports stay open
#   exits       true: it exits in order to be restarted, so that is no crash
#   crashes_only  true: its crashes are reported, but something else deals with a hang
#   live_link   probe the socket only while this link points to it
- name: Configure automatic restart of services
  ansible.builtin.command:
    cmd: sh
    stdin: "{{ lookup('ansible.builtin.template', 'services.sh.j2') }}"
  register: base_placed
  changed_when: base_placed.stdout | length > 0
