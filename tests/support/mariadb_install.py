"""How tests create a MariaDB data directory."""

# Without --rpm, mariadb-install-db changes the owner and mode of the system's PAM plugin directory.
INSTALL_OPTIONS = ("--rpm", "--auth-root-authentication-method=normal")
