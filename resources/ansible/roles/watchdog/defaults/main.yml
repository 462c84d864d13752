# HOST:PORT of the monitoring VM's health endpoint. Without it, this role is not included.
watchdog_monitor: ""
# The paths to poll there, each with the component that is down if it fails.
watchdog_pages: {}
# Only the holder of this VIP sends email. watchdog_mail has relay (HOST:PORT), from, to and an optional user.
watchdog_address: ""
watchdog_mail: {}
watchdog_secrets: {}
