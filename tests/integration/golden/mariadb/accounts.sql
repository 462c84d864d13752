-- Ansible managed
-- Made once, by the member that makes the cluster; the same again changes no password of the jobs or the shop: data that
-- is older or newer than this file has its own, and the jobs see to it that those of all machines are accepted.

-- The jobs: look at everything, take a member out of service, compare what members hold.
CREATE USER IF NOT EXISTS 'thems'@'%' IDENTIFIED BY 'it''s a \\secret' REQUIRE SSL;
GRANT PROCESS, SUPER, CONNECTION ADMIN ON *.* TO 'thems'@'%';

-- The shop. CREATE DATABASE makes commits there fail (1213), even if it exists already: findings/create-database-….sh
SET @make = IF(EXISTS(SELECT 1 FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = 'shop'),
    'DO 0', 'CREATE DATABASE `shop` CHARACTER SET utf8mb4');
PREPARE make FROM @make;
EXECUTE make;
CREATE USER IF NOT EXISTS 'shop'@'%' IDENTIFIED BY 'another';
GRANT ALL PRIVILEGES ON `shop`.* TO 'shop'@'%';
GRANT SELECT ON `shop`.* TO 'thems'@'%';

-- The machine's own system user: clustercheck, and copies of data for new members.
CREATE USER IF NOT EXISTS 'mysql'@'localhost' IDENTIFIED VIA unix_socket;
GRANT RELOAD, PROCESS, LOCK TABLES, BINLOG MONITOR, CONNECTION ADMIN ON *.* TO 'mysql'@'localhost';

-- Backups, on the machine itself; a session of it tells everybody that one is under way.
CREATE USER IF NOT EXISTS 'thems_backup'@'localhost' IDENTIFIED BY '804cc58708beb873c176e9d57bac1b42eb57a1993b836b8235583e91b1f76600';
ALTER USER 'thems_backup'@'localhost' IDENTIFIED BY '804cc58708beb873c176e9d57bac1b42eb57a1993b836b8235583e91b1f76600';
GRANT RELOAD, PROCESS, LOCK TABLES, BINLOG MONITOR, SLAVE MONITOR ON *.* TO 'thems_backup'@'localhost';
