-- Ansible managed
-- Run by the member that bootstraps the cluster. A rerun changes neither the jobs' nor the shop's password: restored
-- data may have other passwords than this file, and the jobs ensure that those in use on all VMs are accepted.

-- The jobs: read status, take a member out of service, compare data between members.
CREATE USER IF NOT EXISTS 'thems'@'%' IDENTIFIED BY 'it''s a \\secret' REQUIRE SSL;
GRANT PROCESS, SYSTEM_VARIABLES_ADMIN, CONNECTION_ADMIN ON *.* TO 'thems'@'%';
-- Metadata locks reveal running backups and schema changes.
GRANT SELECT ON performance_schema.metadata_locks TO 'thems'@'%';
GRANT SELECT ON performance_schema.threads TO 'thems'@'%';
-- Which accounts still accept an old password.
GRANT SELECT (Host, User, User_attributes) ON mysql.user TO 'thems'@'%';

-- The shop. CREATE DATABASE makes concurrent commits fail (1213), even if it exists: findings/create-database-….sh
SET @make = IF(EXISTS(SELECT 1 FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = 'shop'),
    'DO 0', 'CREATE DATABASE `shop` CHARACTER SET utf8mb4');
PREPARE make FROM @make;
EXECUTE make;
CREATE USER IF NOT EXISTS 'shop'@'%' IDENTIFIED BY 'another';
GRANT ALL PRIVILEGES ON `shop`.* TO 'shop'@'%';
GRANT SELECT ON `shop`.* TO 'thems'@'%';

-- The local system user, for clustercheck and SST.
CREATE USER IF NOT EXISTS 'mysql'@'localhost' IDENTIFIED WITH auth_socket;
GRANT PROCESS, CONNECTION_ADMIN ON *.* TO 'mysql'@'localhost';

-- Local backups. A session of this user signals that a backup is running.
CREATE USER IF NOT EXISTS 'thems_backup'@'localhost' IDENTIFIED BY '804cc58708beb873c176e9d57bac1b42eb57a1993b836b8235583e91b1f76600';
ALTER USER 'thems_backup'@'localhost' IDENTIFIED BY '804cc58708beb873c176e9d57bac1b42eb57a1993b836b8235583e91b1f76600';
GRANT BACKUP_ADMIN, RELOAD, PROCESS, LOCK TABLES, REPLICATION CLIENT ON *.* TO 'thems_backup'@'localhost';
GRANT SELECT ON performance_schema.log_status TO 'thems_backup'@'localhost';
GRANT SELECT ON performance_schema.keyring_component_status TO 'thems_backup'@'localhost';
GRANT SELECT ON performance_schema.replication_group_members TO 'thems_backup'@'localhost';
