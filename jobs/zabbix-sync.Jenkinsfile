// The job "Zabbix sync". See zabbix-sync.yaml for its schedule.
@Library('thems-jobs') _

zabbixSync()
