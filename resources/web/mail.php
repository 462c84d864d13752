<?php

// Emails an HTML page through the shop's mailer, with its SMTP relay and retry queue. daily-report sends this script
// after a line that sets $asked: `to`, `subject` and `page`. Prints "sent", or the error.

add_action('wp_mail_failed', static fn(WP_Error $error) => print($error->get_error_message()));
add_action('phpmailer_init', static function (object $mailer) use ($asked): void {
    $mailer->AltBody = $asked['subject'];
});
if (wp_mail($asked['to'], $asked['subject'], $asked['page'], ['Content-Type: text/html; charset=UTF-8'])) {
    echo 'sent';
}
