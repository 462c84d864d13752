<?php

// Returns the function that connects to the database. Web servers have this file, and so does every release.
// One process may load both copies, in different versions, so the function has no name.
//
// `$database` has the keys address (HOST:PORT), user, password, name and, for TLS, ca_file. The connect timeout outlasts
// a failover of the VIP; PHP's default would hold a worker for a minute. `$limit_s` replaces it, and limits reads too.
// A failure throws mysqli_sql_exception. Once WordPress has turned mysqli's exceptions off, it returns null.

return static function (array $database, int $limit_s = 0): ?mysqli {
    [$host, $port] = [...explode(':', $database['address']), 3306];
    $connection = mysqli_init();
    $connection->options(MYSQLI_OPT_CONNECT_TIMEOUT, $limit_s ?: 10);
    if ($limit_s) {
        $connection->options(MYSQLI_OPT_READ_TIMEOUT, $limit_s);
    }
    if ($ca_file = $database['ca_file'] ?? '') {
        $connection->ssl_set(null, null, $ca_file, null, null);
        $connection->options(MYSQLI_OPT_SSL_VERIFY_SERVER_CERT, 1);
    }
    $login = [$database['user'], $database['password'], $database['name']];
    return @$connection->real_connect($host, ...$login, port: (int) $port, flags: $ca_file ? MYSQLI_CLIENT_SSL : 0) ? $connection : null;
};
