- job:
    name: "{jenkins-folder}/zabbix-sync"
    defaults: pipeline
    jenkinsfile: zabbix-sync.Jenkinsfile
    display-name: Zabbix sync
    description: >-
      Sends Zabbix the list of VMs and the status that only the jobs can check: missing orders, old backups,
      vulnerabilities and stuck email. Changes nothing else. Red: alerts are not being delivered, because Zabbix, the
      log server or the Telegram notifier is down. Routine does this every 150 seconds.
    properties:
      - build-discarder:
          days-to-keep: 14
          num-to-keep: 200
          artifact-days-to-keep: 14
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
