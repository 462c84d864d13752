<?php

// Extends WordPress's PHPMailer: it accepts a relay's self-signed certificate, and queues email that cannot be sent.

namespace Thems\Mails;

use PHPMailer\PHPMailer\{Exception, PHPMailer, SMTP};

foreach (['PHPMailer/PHPMailer', 'PHPMailer/SMTP', 'PHPMailer/Exception'] as $file) {
    require_once ABSPATH . WPINC . "/$file.php";
}

const TIMEOUT_S = 5;  // short, because sending blocks the page
const PAUSE_S = 60;  // after a failure, queue further email for this long without trying
const LONGEST_PAUSE_S = 3600;
const GIVEN_UP_S = 5 * 86400;  // the usual queue lifetime of mail servers

final class Connection extends SMTP
{
    public bool $cannotEncrypt = false;  // the relay offered STARTTLS, but the handshake failed

    public function startTLS(): bool
    {
        $this->cannotEncrypt = !parent::startTLS();
        return !$this->cannotEncrypt;
    }
}

final class Mailer extends PHPMailer
{
    private array $reached = [];
    private bool $answered = false;

    /** Use the relay unless a plugin has chosen a transport. Plugins never see, or inherit, the relay's login. */
    public function send(): bool
    {
        if ($this->Mailer !== 'mail') {
            return parent::send();
        }
        $before = $this->configure(relay_settings());
        try {
            return parent::send();
        } finally {
            $this->smtpClose();
            $this->configure($before);
        }
    }

    /** Set properties by name, and return their previous values. */
    public function configure(array $settings): array
    {
        foreach ($settings as $name => $value) {
            [$settings[$name], $this->$name] = [$this->$name, $value];
        }
        return $settings;
    }

    /** Send the message that preSend() built. On failure, queue it so that the request can continue. */
    public function postSend(): bool
    {
        if (!$this->isOurs()) {
            return parent::postSend();
        }
        [$this->reached, $this->answered] = [[], false];
        $why = Kept::trouble();
        if ($why === '') {
            try {
                return parent::postSend();
            } catch (Exception $error) {
                $why = $error->getMessage();
                $this->answered || set_transient('thems_mail_trouble', $why, PAUSE_S);
            }
        }
        $to = array_values(array_diff(array_keys($this->all_recipients), array_map('strtolower', $this->reached)));
        return !$to || Kept::keep($this->Sender ?: $this->From, $to, $this->getSentMIMEMessage(), $why) ?: throw new Exception($why);
    }

    /** Whether the platform's relay is used; false if a plugin has configured its own transport. */
    private function isOurs(): bool
    {
        return $this->Mailer === 'smtp' && $this->smtp instanceof Connection;
    }

    /**
     * Connect with opportunistic TLS (RFC 7435): encrypt if possible, without verifying the certificate.
     * With SMTP authentication, require verified TLS to protect the password.
     */
    public function smtpConnect($options = null): bool
    {
        if (!$this->isOurs()) {
            return parent::smtpConnect($options);
        }
        if ($this->SMTPAuth) {
            return $this->answered = parent::smtpConnect();
        }
        $own = ['ssl' => ['verify_peer' => false, 'verify_peer_name' => false, 'allow_self_signed' => true]];
        try {
            return $this->answered = parent::smtpConnect($own);
        } catch (Exception $error) {
            if (!$this->smtp->cannotEncrypt) {
                throw $error;
            }
            $this->SMTPAutoTLS = false;
            return $this->answered = parent::smtpConnect($own);
        }
    }

    protected function doCallback($sent, $to, $cc, $bcc, $subject, $body, $from, $extra): void
    {
        if ($sent) {
            $this->reached[] = $to[0][0];
        }
        parent::doCallback($sent, $to, $cc, $bcc, $subject, $body, $from, $extra);
    }
}

/** Return PHPMailer's properties for the relay. */
function relay_settings(): array
{
    [$host, $port] = explode(':', relay());
    $login = settings()['mail_login'] ?? null;
    return [
        'Mailer' => 'smtp', 'Host' => $host, 'Port' => (int) $port, 'Timeout' => TIMEOUT_S, 'smtp' => new Connection(),
        'SMTPSecure' => $port === '465' ? PHPMailer::ENCRYPTION_SMTPS : ($login ? PHPMailer::ENCRYPTION_STARTTLS : ''),
        'SMTPAutoTLS' => true, 'SMTPOptions' => [],
        'SMTPAuth' => (bool) $login, 'Username' => $login['user'] ?? '', 'Password' => $login['password'] ?? '',
    ];
}

/** The email queue. Each message is an option named thems_mail_WHEN_ID, where WHEN is the Unix time of the next try. */
final class Kept
{
    /** Return the recent connection error, or "" if there is none. */
    public static function trouble(): string
    {
        return (string) get_transient('thems_mail_trouble');
    }

    public static function keep(string $from, array $to, string $mail, string $why): bool
    {
        global $wpdb;
        $name = sprintf('thems_mail_%d_%s', time() + PAUSE_S, bin2hex(random_bytes(8)));
        $value = json_encode(['at' => time(), 'why' => $why, 'from' => $from, 'to' => $to, 'mail' => base64_encode(gzcompress($mail))]);
        return $value && $wpdb->insert($wpdb->options, ['option_name' => $name, 'option_value' => $value, 'autoload' => 'no']) === 1;
    }

    /** Send a complete message, or else queue it. Return false if that fails, too. */
    public static function submit(string $from, array $to, string $text): bool
    {
        $mail = ['from' => $from, 'to' => $to, 'mail' => base64_encode(gzcompress($text, 1))];
        $why = self::trouble() ?: self::deliver($mail);
        return $why === '' || self::keep($from, $mail['to'], $text, $why);
    }

    /** Retry up to 100 messages that are due. */
    public static function send(): void
    {
        global $wpdb;
        $due = $wpdb->get_results($wpdb->prepare(
            "SELECT option_id, option_name, option_value FROM $wpdb->options WHERE option_name LIKE 'thems\\_mail\\_1%%' AND option_name < %s "
            . 'ORDER BY option_name LIMIT 100',
            'thems_mail_' . time()
        ));
        foreach (relay() ? $due : [] as $row) {
            $mail = json_decode($row->option_value, true);
            $pause = max(PAUSE_S, min(LONGEST_PAUSE_S, intdiv(time() - $mail['at'], 2)));
            $later = sprintf('thems_mail_%d_%s', time() + $pause, bin2hex(random_bytes(8)));
            // The rename acts as a lock: only the process that succeeds sends the message.
            if ($wpdb->update($wpdb->options, ['option_name' => $later], ['option_name' => $row->option_name]) !== 1) {
                continue;
            }
            $why = self::deliver($mail);
            if ($why === '' || $mail['at'] < time() - GIVEN_UP_S) {
                $wpdb->delete($wpdb->options, ['option_name' => $later]);
                $why === '' ? delete_transient('thems_mail_trouble') : error_log('An email was dropped after five days of retries: ' . $why);
            } else {
                $wpdb->update($wpdb->options, ['option_value' => json_encode(['why' => $why] + $mail)], ['option_name' => $later]);
            }
        }
    }

    /** Send a message and remove the accepted recipients from it. Return the error, or "" if none are left. */
    private static function deliver(array &$mail): string
    {
        $mailer = new Mailer(true);
        $mailer->configure(relay_settings());
        try {
            $mailer->smtpConnect() || throw new Exception('the SMTP relay does not answer');
            $smtp = $mailer->getSMTPInstance();
            $taken = $smtp->mail($mail['from']) ? array_filter($mail['to'], static fn(string $one): bool => $smtp->recipient($one)) : [];
            $why = self::lastError($smtp);
            if ($taken && $smtp->data(gzuncompress(base64_decode($mail['mail'])))) {
                $mail['to'] = array_values(array_diff($mail['to'], $taken));
            } elseif ($taken) {
                $why = self::lastError($smtp);
            }
            $smtp->quit();
            return $mail['to'] ? ($why ?: 'the SMTP relay rejected it') : '';
        } catch (Exception $error) {
            set_transient('thems_mail_trouble', $error->getMessage(), PAUSE_S);
            return $error->getMessage();
        }
    }

    private static function lastError(SMTP $smtp): string
    {
        $error = $smtp->getError();
        return trim("{$error['error']} {$error['detail']}");
    }
}
