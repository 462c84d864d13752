<?php

/*
Plugin Name: Read/write splitting
Description: Reads from any healthy Galera node with causal reads, and writes through the virtual IP.
*/

// A request sees everything that was committed before it began, and its own writes. See
// docs/how-to/scale-the-database.md.

namespace Thems\Database;

use mysqli;

defined('THEMS_BARRIER_TIMEOUT_S') || define('THEMS_BARRIER_TIMEOUT_S', 1);

enum Kind
{
    case Read;  // any node can run it
    case Write;  // one autocommit statement; later reads need a new barrier
    case Session;  // it leaves or uses session state, or is unknown; the request stays on the writer
}

/** Return a statement in upper case, without its strings, quoted names, comments and leading parentheses. */
function strip(string $query): string
{
    // MySQL and MariaDB execute comments that start with /*! or /*M!, so these stay.
    $quoted = '\'(?:[^\'\\\\]++|\\\\.)*+\'|"(?:[^"\\\\]++|\\\\.)*+"|`[^`]*+`';
    $bare = preg_replace("~$quoted|/\*(?!M?!).*?\*/|(?:--\s|#)[^\n]*+~s", ' ', $query);
    return strtoupper(ltrim($bare ?? '', "( \t\r\n"));
}

/** Return the kind of a stripped statement. */
function classify(string $bare): Kind
{
    $state = '~@|/\*|\b(INTO\s+(OUT|DUMP)FILE|(GET|RELEASE|IS_FREE|IS_USED)_LOCK|RELEASE_ALL_LOCKS)\b~';
    $lock = '~\b(FOR\s+(UPDATE|SHARE)|LOCK\s+IN\s+SHARE|LAST_INSERT_ID|ROW_COUNT|CONNECTION_ID|(NEXT|LAST|SET)VAL)\b~';
    $schema = 'SHOW\s+(FULL\s+)?(COLUMNS|FIELDS|TABLES?|INDEX|INDEXES|KEYS|CREATE)|DESC|DESCRIBE';
    return match (true) {
        (bool) preg_match($state, $bare) => Kind::Session,
        (bool) preg_match('~^(INSERT|UPDATE|DELETE|REPLACE)\b~', $bare) => Kind::Write,
        preg_match("~^(SELECT|WITH|$schema)\b~", $bare) && !preg_match($lock, $bare) => Kind::Read,
        default => Kind::Session,
    };
}

/** Wait until a node has applied all that the cluster has committed. Return false on timeout or error. */
function pass_barrier(mysqli $node, int $timeout_s = THEMS_BARRIER_TIMEOUT_S): bool
{
    // One barrier costs less than wsrep_sync_wait on every read. DO 1 would not wait. Percona has no SET STATEMENT.
    $in_one = str_contains($node->server_info, 'MariaDB');
    $barrier = $in_one ? 'SET STATEMENT wsrep_sync_wait = 1 FOR SELECT 1' : 'SELECT 1';
    // Galera's own timeout does not apply while a member is lost: findings/galera-causal-read-outlasts-timeout.sh
    [$ready, $errors, $rejected] = [[$node], [], []];
    return ($in_one || @$node->query('SET SESSION wsrep_sync_wait = 1'))
        && @$node->query($barrier, MYSQLI_ASYNC)
        && mysqli_poll($ready, $errors, $rejected, $timeout_s) && @$node->reap_async_query()
        && ($in_one || @$node->query('SET SESSION wsrep_sync_wait = 0'));
}

/** Return whether ProxySQL found no writer for the last statement. It accepts logins even then. */
function lacks_writer(?mysqli $node): bool
{
    return in_array($node?->errno, [9001, 9002], true);  // its "Max connect timeout" and "Max connect failure"
}

final class Splitter extends \wpdb
{
    private const MAX_BARRIERS = 32;  // each waits for replication, so a request with more stays on the writer
    private const FAILOVER_S = 2;  // until the proxies have chosen another writer
    private const WRITER_LAG_S = 30;  // a request fails rather than read old data
    private const IDLE_S = 0.1;  // after this, test the writer's connection before a statement that is not repeatable

    private ?mysqli $reader = null;  // null: the request stays on the writer
    private ?mysqli $writer = null;  // connected on first use
    private int $barriers = 0;
    private bool $has_written = false;  // since the last barrier
    private bool $in_transaction = false;
    private bool $has_state = false;  // locks, variables or temporary tables, which a new connection would lack
    private float $writer_used_at = 0;
    private string $last_read = '';  // if it ran on the reader
    private ?string $running = null;  // the stripped statement in progress

    /** `$readers` is HOST:PORT, or "" to use only the writer. `$ca_file` is "" for connections without TLS. */
    public function __construct(private string $readers, private string $ca_file)
    {
        parent::__construct(DB_USER, DB_PASSWORD, DB_NAME, DB_HOST);
    }

    public function query($query)
    {
        if (!$this->ready) {
            return parent::query($query);
        }
        // wpdb and its filters run queries within a query.
        [$outer, $outer_reader] = [$this->running, $this->is_reading() ? $this->dbh : null];
        $this->running = strip((string) $query);
        try {
            return $this->route($query, classify($this->running));
        } finally {
            $this->running = $outer;
            $this->dbh = $outer === null ? $this->dbh : $outer_reader ?? $this->writer;
        }
    }

    private function route(mixed $query, Kind $kind): int|bool|\mysqli_result
    {
        $counts = preg_match('~\bFOUND_ROWS\s*\(~', $this->running);  // a barrier would change the count
        if ($kind === Kind::Read && $this->reader && ($counts || $this->catch_up())) {
            $reader = $this->dbh = $this->reader;
            $result = parent::query($query);
            if (!$reader->errno) {
                $this->last_read = $query;
                return $result;
            }
        }
        $this->reader = $kind === Kind::Write ? $this->reader : null;
        $this->use_writer();
        if ($counts && $this->last_read) {
            parent::query($this->last_read);
        }
        $this->last_read = preg_match('~^(SELECT|WITH|SHOW)\b~', $this->running) ? '' : $this->last_read;
        return $this->query_writer($query);
    }

    private function query_writer(mixed $query): int|bool|\mysqli_result
    {
        // A proxy may have closed the connection meanwhile. Find out while it is still certain that nothing was sent.
        if ($this->can_reconnect() && !$this->is_repeatable() && microtime(true) - $this->writer_used_at > self::IDLE_S) {
            parent::check_connection(false) || $this->fail('cannot reconnect to the writer');
        }
        $result = parent::query($query);
        if ($result === false && lacks_writer($this->writer)) {
            $this->fail("$this->dbhost has no writer: {$this->writer->error}");
        }
        [$this->writer_used_at, $this->has_written] = [microtime(true), true];
        $this->has_state = $this->has_state || preg_match('~^(SET|USE|LOCK|XA)\b|GET_LOCK|TEMPORARY|:=~', $this->running);
        if (preg_match('~^(START\s+TRANSACTION|BEGIN|COMMIT|ROLLBACK)\b(?!.*\b(TO|ATOMIC|CHAIN)\b)~s', $this->running, $found)) {
            $this->in_transaction = !in_array($found[1], ['COMMIT', 'ROLLBACK'], true);
        }
        return $result;
    }

    /** Pass a barrier if the request has written since the last one. Return false if the reader cannot be used. */
    private function catch_up(): bool
    {
        $ready = !$this->has_written || (++$this->barriers <= self::MAX_BARRIERS && pass_barrier($this->reader));
        $this->has_written = false;
        return $ready;
    }

    private function use_writer(): void
    {
        $this->writer || $this->db_connect();
        $this->dbh = $this->writer;
    }

    private function pin(): void
    {
        $this->reader = null;
        $this->ready && $this->use_writer();
    }

    public function is_in_transaction(): bool
    {
        return $this->in_transaction || $this->has_state;  // SET autocommit and LOCK TABLES count too
    }

    private function can_reconnect(): bool
    {
        return !$this->in_transaction && !$this->has_state;
    }

    private function is_repeatable(): bool
    {
        return $this->can_reconnect() && preg_match('~^(SELECT|SHOW|DESC|DESCRIBE|START)\b~', $this->running);
    }

    private function is_reading(): bool
    {
        return $this->running !== null && $this->dbh !== $this->writer;
    }

    /** Connect to a reader at the start of the request. Otherwise connect to the writer. */
    public function db_connect($allow_bail = true)
    {
        mysqli_report(MYSQLI_REPORT_OFF);
        $this->is_mysql = true;
        [$readers, $this->readers] = [$this->readers, ''];
        // READ ONLY: a SELECT that writes, through a stored function, fails there and runs on the writer.
        if (
            $readers && ($node = $this->open($readers)) && @$node->query('SET SESSION TRANSACTION READ ONLY')
            && pass_barrier($node)
        ) {
            $this->reader = $node;
            return true;
        }
        $error = $this->connect_writer();
        return !$error || ($allow_bail && $this->fail($error));
    }

    /** Connect to the writer and wait until it has caught up, which it may not have after a failover. Return the error. */
    private function connect_writer(): string
    {
        for ($until = microtime(true) + self::FAILOVER_S; !$node = $this->open($this->dbhost); usleep(250_000)) {
            if (mysqli_connect_errno() < 2000 || microtime(true) > $until) {  // below 2000, the server has answered
                return "cannot connect to $this->dbhost: " . mysqli_connect_error();
            }
        }
        // 1205 is Galera's own timeout, 0 is ours. After any other error, the query itself will tell more.
        $until = time() + self::WRITER_LAG_S;
        while (!lacks_writer($node) && !pass_barrier($node, self::WRITER_LAG_S) && in_array($node->errno, [0, 1205], true)) {
            if (time() >= $until) {
                return "the writer at $this->dbhost has not caught up within " . self::WRITER_LAG_S . ' s';
            }
        }
        if (lacks_writer($node)) {
            return "$this->dbhost has no writer: $node->error";
        }
        [$this->writer, $this->writer_used_at] = [$node, microtime(true)];
        $this->in_transaction = $this->has_state = false;
        return '';
    }

    /** Connect to HOST:PORT and set the session up as wpdb does. Return null on failure. */
    private function open(string $address): ?mysqli
    {
        $login = ['user' => $this->dbuser, 'password' => $this->dbpassword, 'name' => $this->dbname, 'ca_file' => $this->ca_file];
        if (!$node = (require __DIR__ . '/mu-plugins/thems-site/connect.php')(['address' => $address] + $login)) {
            return null;
        }
        [$this->dbh, $this->ready] = [$node, true];
        $this->charset || $this->init_charset();
        $this->set_charset($node);
        parent::set_sql_mode();
        return $node;
    }

    /** wpdb calls this when a connection was lost during a statement, and repeats the statement if it returns true. */
    public function check_connection($allow_bail = true)
    {
        if ($this->is_reading()) {
            return false;  // route() repeats it on the writer
        }
        if ($this->running !== null && !$this->is_repeatable()) {
            $this->fail('lost the connection to the writer during a write, or with session state; nothing is repeated');
        }
        $this->pin();
        return parent::check_connection($allow_bail);
    }

    /** End the request with WordPress' database error page. Most callers would ignore a failed write and go on. */
    private function fail(string $reason): never
    {
        $this->ready = false;
        error_log($this->error = "WordPress database error: $reason");
        headers_sent() ? exit(1) : dead_db();
    }

    public function print_error($str = '')
    {
        return $this->is_reading() ? false : parent::print_error($str);
    }

    /** Leave this class out of the stack that error messages and Query Monitor show, as wpdb leaves itself out. */
    public function get_caller()
    {
        return preg_replace('~(^|, )' . preg_quote(self::class) . '->\w+~', '', parent::get_caller());
    }

    // Plugins that use the connection itself, or change its session, get the writer for the rest of the request.

    public function __get($name)
    {
        $name === 'dbh' && $this->pin();
        return parent::__get($name);
    }

    public function select($db, $dbh = null)
    {
        $this->pin();
        parent::select($db, $dbh);
    }

    public function set_sql_mode($modes = [])
    {
        $this->pin();
        parent::set_sql_mode($modes);
    }

    public function close()
    {
        $this->reader = $this->writer = null;
        return parent::close();
    }
}

// WP-Cron and migrations run on the command line. They write much and run long, so they use only the writer.
$GLOBALS['wpdb'] = (static fn(array $database): Splitter => new Splitter(
    PHP_SAPI === 'cli' ? '' : $database['readers'] ?? '',
    $database['ca_file'] ?? '',
))(json_decode((string) file_get_contents(getenv('THEMS_SITE') ?: '/etc/thems-site/settings.json'), true)['database']);
