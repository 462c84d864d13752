"""How tests create a MariaDB data directory.

Give each server its own --tmpdir: a starting server deletes the temporary tables of all others that share it.
"""

# Without --rpm, mariadb-install-db changes the owner and mode of the system's PAM plugin directory.
INSTALL_OPTIONS = ("--rpm", "--auth-root-authentication-method=normal")
