# The log ingestion port (mTLS), and the health check port.
monitor_port: 9440
monitor_health_port: 8404
monitor_health_path: /healthz
# Log retention in days, and the RAM that VictoriaLogs may use.
monitor_retention_days: 30
monitor_memory_mib: 256
# The directory on the control node with victoria-logs. With logs.binaries_folder, it is that of vlagent.
monitor_programs: "{{ log_shipper_programs }}"
# Minimum free disk space. Below it, ingestion stops and the VMs buffer their entries.
monitor_free_mib: 1024
# Health port of the Telegram notifier. 0: not installed.
monitor_alerts_port: 0
# Holds the time of VictoriaLogs' last unclean stop, or of its first start on this VM.
monitor_crash_time_file: /etc/thems-monitor/ended-hard
# The virtual IP that all VMs ship logs to; see the role vrrp.
monitor_vrrp_address: ""
