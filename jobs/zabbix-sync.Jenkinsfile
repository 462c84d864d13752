// The job "Zabbix sync". See zabbix-sync.yaml.
@Library('thems-jobs') _

zabbixSync()
