<?php

// The sendmail command: sends the message on stdin through the SMTP relay, or queues it as wp_mail() does.
// Usage: sendmail [-t] [-i] [-f SENDER] [-F NAME] [RECIPIENT ...], or sendmail -bs for SMTP on stdin.
// It loads no plugins.

namespace Thems\Mails;

if (PHP_SAPI !== 'cli') {
    http_response_code(404);
    exit;
}

const EX_USAGE = 64, EX_UNAVAILABLE = 69, EX_TEMPFAIL = 75;  // from sysexits.h

function quit(int $code, string $reason = ''): never
{
    $GLOBALS['has_quit'] = true;
    $reason && fwrite(STDERR, "sendmail: $reason\n");
    exit($code);
}

/** Return [options by letter, recipients]. `-oi` counts as `-i`, and `-r` as `-f`. */
function parse_arguments(array $words): array
{
    [$options, $recipients] = [[], []];
    while (($word = array_shift($words)) !== null) {
        if ($word === '--') {
            return [$options, [...$recipients, ...$words]];
        } elseif (preg_match('/^-([a-zA-Z]*?)(?:([bBCfFhLNoOrRVX])(.*))?$/s', $word, $found)) {
            [, $flags, $letter, $value] = $found + ['', '', '', ''];
            $value = $letter && $value === '' ? (string) array_shift($words) : $value;
            $options += array_fill_keys(str_split($flags . ("$letter$value" === 'oi' ? 'i' : '')), true);
            $options[$letter === 'r' ? 'f' : $letter] = trim($value);
        } else {
            $recipients[] = $word;
        }
    }
    return [$options, $recipients];
}

/** Return the email addresses in an address list, without display names, comments and group names. */
function parse_addresses(string $list): array
{
    $quoted = '"(?:[^"\\\\]|\\\\.)*+"';
    $bare = preg_replace_callback("/($quoted@)|$quoted|\([^()]*\)/s", static fn(array $found) => $found[1] ?? ' ', $list);
    $bare = preg_replace('/[^,<>"]*<([^<>]*)>/', ' $1 ', $bare);
    preg_match_all("/((?:\"[^\"\\x00-\\x1f]+\"|[^\\x00-\\x20,;:<>@\"]+)@)([^\\x00-\\x20,;<>@]+)/", $bare, $all, PREG_SET_ORDER);
    return array_map(static fn(array $one): string =>
        $one[1] . (preg_match('/[\x80-\xff]/', $one[2]) && function_exists('idn_to_ascii')
            ? (idn_to_ascii($one[2]) ?: $one[2]) : $one[2]), $all);
}

/** Return [header fields with their continuation lines, body]. The header ends at the first line that is no field. */
function split_message(string $message): array
{
    [$fields, $at] = [[], 0];
    $message = preg_replace('/\r*\n/', "\n", $message);
    while (preg_match('/\G[!-9;-~]+:.*+(?:\n[ \t].*+)*+\n?/', $message, $found, 0, $at)) {
        $fields[] = rtrim($found[0], "\n");
        $at += strlen($found[0]);
    }
    return [$fields, substr($message, $at + (int) (($message[$at] ?? '') === "\n"))];
}

/** Complete a message as a mail server does, and send or queue it. Return [exit code, reason]. */
function submit(array $site, array $options, array $recipients, string $message): array
{
    [$fields, $body] = split_message($message);
    $read = static fn(string $names): string => implode(',', preg_filter("/^($names):/i", '', $fields));
    $to = array_unique(parse_addresses(implode(',', [...$recipients, isset($options['t']) ? $read('To|Cc|Bcc') : ''])));
    if (!$to) {
        return [EX_USAGE, 'the message has no recipient with a domain'];
    }
    if ($site['trial'] ?? false) {  // nothing leaves staging
        require_once __DIR__ . '/../thems-trial/mailbox.php';
        isset($site['staging_site']) && \Thems\Trial\catch_email(implode(', ', $to), trim($read('Subject')), $message, false);
        return [0, ''];
    }
    if (!relay()) {
        return [EX_UNAVAILABLE, 'there is no SMTP relay. Set shop.smtp_relay in the platform file'];
    }
    $host = preg_replace('/^www\./', '', parse_url($site['address'], PHP_URL_HOST));
    $from = parse_addresses(($options['f'] ?? '') . ',' . $read('From'))[0] ?? "wordpress@$host";
    $name = preg_replace('/["\\\\\x00-\x1f]/', '', $options['F'] ?? '');
    $defaults = [
        'From' => $name ? "\"$name\" <$from>" : $from, 'Date' => date(DATE_RFC2822),
        'Message-ID' => '<' . bin2hex(random_bytes(16)) . "@$host>",
    ];
    foreach ($defaults as $field => $value) {
        $fields = $read($field) === '' ? [...$fields, "$field: $value"] : $fields;
    }
    $header = implode("\n", preg_grep('/^(Resent-)?Bcc:/i', $fields, PREG_GREP_INVERT));
    return Kept::submit($from, array_values($to), "$header\n\n$body")
        ? [0, ''] : [EX_TEMPFAIL, 'the message could be neither sent nor queued'];
}

/** Read stdin up to its end, or to a line with only a dot. */
function read_to_dot(): string
{
    for ($text = ''; ($line = fgets(STDIN)) !== false && rtrim($line, "\r\n") !== '.';) {
        $text .= $line;
    }
    return $text;
}

/** Speak SMTP on stdin and stdout, as Symfony Mailer expects. */
function serve_smtp(array $site): never
{
    [$from, $to] = ['', []];
    for (fwrite(STDOUT, "220 localhost\r\n"); ($line = fgets(STDIN)) !== false;) {
        [$verb, $reply] = [strtoupper(substr($line, 0, 4)), '250 OK'];
        if ($verb === 'QUIT') {
            fwrite(STDOUT, "221 Bye\r\n");
            break;
        } elseif ($verb === 'MAIL' || $verb === 'RSET') {
            [$from, $to] = [parse_addresses($line)[0] ?? '', []];
        } elseif ($verb === 'RCPT') {
            $to[] = parse_addresses($line)[0] ?? '';
        } elseif ($verb === 'DATA') {
            fwrite(STDOUT, "354 Go on\r\n");
            $message = preg_replace('/^\./m', '', read_to_dot());
            [$code, $reason] = feof(STDIN) ? [EX_TEMPFAIL, 'incomplete'] : submit($site, ['f' => $from], $to, $message);
            $reply = $code ? "451 $reason" : $reply;
        } elseif (!in_array($verb, ['HELO', 'EHLO', 'NOOP'], true)) {
            $reply = '502 Not implemented';
        }
        fwrite(STDOUT, "$reply\r\n");
    }
    quit(0);
}

// Without a database, WordPress prints a page and exits with 0. mail() would report success.
ob_start(static fn(): string => '');
register_shutdown_function(static fn() => isset($GLOBALS['has_quit']) || quit(EX_TEMPFAIL, 'WordPress could not be loaded'));
define('SHORTINIT', true);
$_SERVER += ['HTTP_HOST' => 'localhost', 'REQUEST_METHOD' => 'POST', 'REQUEST_URI' => '/', 'SERVER_PROTOCOL' => ''];
require dirname(__DIR__, 3) . '/wp-load.php';
require_once __DIR__ . '/../thems-mails.php';
require_once __DIR__ . '/kept.php';

[$options, $recipients] = parse_arguments(array_slice($argv, 1));
match ($options['b'] ?? 'm') {
    'm' => quit(...submit(settings(), $options, $recipients, isset($options['i']) ? stream_get_contents(STDIN) : read_to_dot())),
    's' => serve_smtp(settings()),
    default => quit(EX_USAGE, "-b{$options['b']} is not supported. For the queue, see: thems-jobs status"),
};
