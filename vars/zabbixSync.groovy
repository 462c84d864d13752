/** Sync hosts and status to Zabbix. See zabbixSync.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'zabbix-sync', minutes: 5, parameters: [:]] + settings)
}
