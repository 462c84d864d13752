- job:
    name: "{jenkins-folder}/zabbix-sync"
    defaults: pipeline
    jenkinsfile: zabbix-sync.Jenkinsfile
    display-name: Zabbix sync
    description: >-
      Every three minutes, sends Zabbix the list of VMs and the status that only the jobs can check: missing orders, old
      backups, vulnerabilities and stuck email. Changes nothing else. Red: alerts are not being delivered, because
      Zabbix, the log server or the Telegram notifier is down.
    triggers:
      - timed: H/3 * * * *
    properties:
      - build-discarder:
          days-to-keep: 14
          num-to-keep: 2000
          artifact-days-to-keep: 14
          artifact-num-to-keep: 300
      - durability:
          hint: PERFORMANCE_OPTIMIZED
