<?php

// The email that a staging site has caught. Each message is an option. sendmail.php loads this without most of WordPress.

namespace Thems\Trial;

const MAILBOX = 'thems_staging_mail_';
const MAILBOX_SIZE = 100;

function catch_email(string $to, string $subject, string $body, bool $is_html): void
{
    global $wpdb;
    $email = ['at' => time(), 'to' => $to, 'subject' => $subject, 'body' => $body, 'is_html' => $is_html];
    $value = json_encode($email, JSON_INVALID_UTF8_SUBSTITUTE);
    $wpdb->insert($wpdb->options, ['option_name' => uniqid(MAILBOX, true), 'option_value' => $value, 'autoload' => 'no']);
    foreach (array_slice(select_emails('option_id'), MAILBOX_SIZE) as $id) {
        $wpdb->delete($wpdb->options, ['option_id' => $id]);
    }
}

/** Return a column of the messages, newest first. */
function select_emails(string $column): array
{
    global $wpdb;
    $sql = "SELECT $column FROM $wpdb->options WHERE option_name LIKE %s ORDER BY option_id DESC";
    return $wpdb->get_col($wpdb->prepare($sql, $wpdb->esc_like(MAILBOX) . '%'));
}

function show_mailbox(): void
{
    $emails = array_map('json_decode', select_emails('option_value'));
    echo '<div class="wrap"><h1>Caught email</h1>';
    printf('<p>This staging site sends no email. %s</p>', $emails ? 'These are the latest messages.' : 'None was caught yet.');
    foreach ($emails as $email) {
        $html = $email->is_html ? $email->body : '<pre style="white-space: pre-wrap">' . make_clickable(esc_html($email->body)) . '</pre>';
        printf(
            '<details class="card" style="max-width: 60em"><summary><strong>%s</strong> to %s, %s</summary>'
            . '<iframe sandbox="allow-popups allow-popups-to-escape-sandbox" loading="lazy" title="Message" style="width: 100%%; height: 40em" srcdoc="%s"></iframe></details>',
            esc_html($email->subject),
            esc_html($email->to),
            esc_html(wp_date('Y-m-d H:i:s', $email->at)),
            htmlspecialchars('<base target="_blank">' . $html, ENT_QUOTES | ENT_SUBSTITUTE)
        );
    }
    echo '</div>';
}
