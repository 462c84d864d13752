<?php

// Part of wordpress.php: brings the database in line with a release's plugins and theme, as an administrator would.
//
// Each step is a request of its own (admin-request.php), with the code and the active plugins that wp-admin would have.
// This process loads no plugin, so none can end it. It records each finished step, so a killed run resumes there.

final class Lifecycle
{
    private const MAX_REQUESTS = 30;  // for one step; each callback that exits takes another
    private const RETIRED_S = 3600;  // how long a deactivated plugin cannot schedule its events again

    private array $known;  // the main files of the plugins whose activation hooks have run
    private array $changed = [];  // the directories, below wp-content, of what was activated or upgraded
    private array $result = ['new' => [], 'warnings' => [], 'locked_s' => 0.0];

    /** `$from` is the release that `$folder` follows. Unless `$is_strict`, a failure is only a warning. */
    public function __construct(private array $site, private string $folder, private string $from, private bool $is_strict)
    {
        $this->known = $this->read('thems_known_plugins') ?? [];
        if ($this->read('thems_versions') === null) {  // earlier versions of thems-jobs never forgot a plugin
            $this->set_known(array_intersect($this->known, self::manifest($from)['plugins'] ?? $this->known));
            self::manifest($from) || $this->known || $this->adopt();
            $this->write('thems_versions', self::versions($from));
        }
    }

    /** Take over an imported shop, whose plugins and theme are active already. A new shop has no active plugin. */
    private function adopt(): void
    {
        $this->set_known(array_intersect($this->read('active_plugins') ?: [], self::manifest($this->folder)['plugins']));
        $this->known && $this->write('thems_theme', $this->read('stylesheet') ?? '');
    }

    /** Return the plugins that were activated (`new`), `warnings`, `locked_s`, and `error` if the release is unusable. */
    public function run(): array
    {
        $wanted = self::manifest($this->folder)['plugins'];
        $removed = array_diff($this->known, $wanted);
        try {
            array_map($this->deactivate(...), array_reverse($removed));
            $this->activate($this->folder, array_diff($wanted, $this->known));
            $this->upgrade();
            $this->switch_theme();
            $this->check('wp-admin', $this->request($this->folder, ['step' => 'visit']));
        } catch (UnexpectedValueException $error) {
            $this->is_strict = false;  // the live release stays, and it needs its plugins
            $this->activate($this->from, array_intersect($removed, self::manifest($this->from)['plugins'] ?? []));
            return ['error' => $error->getMessage()] + $this->result;
        }
        return $this->result;
    }

    /** Deactivate a plugin in a release that still has it. A failure is a warning: broken plugins must be removable. */
    private function deactivate(string $plugin): void
    {
        $has_it = static fn(string $folder): bool => in_array($plugin, self::manifest($folder)['plugins'] ?? [], true);
        $others = glob(dirname($this->folder) . '/*' . strstr(basename($this->folder), '_'));  // staging's end in _staging
        $folder = current(array_filter([$this->from, ...array_filter(array_map('realpath', $others))], $has_it));
        $done = $folder ? $this->request($folder, ['step' => 'deactivate', 'plugin' => $plugin]) : ['error' => 'its code is gone'];
        if (isset($done['error'])) {
            $this->result['warnings'][] = 'The deactivation of ' . dirname($plugin) . " failed: {$done['error']}.";
        }
        // The old release serves until the switch, and many plugins schedule missing events on each request.
        $retired = ['hooks' => $done['unscheduled'] ?? [], 'until' => time() + self::RETIRED_S];
        $this->write('thems_retired_events', [$plugin => $retired] + ($this->read('thems_retired_events') ?? []));
        $this->set_known(array_diff($this->known, [$plugin]));
    }

    /** Activate plugins in order. One that fails is tried again after the others, because it may need one of them. */
    private function activate(string $folder, array $plugins): void
    {
        for ($failed = []; $plugins; $plugins = array_keys($failed)) {
            [$failed, $is_worth_retry] = [[], false];
            foreach ($plugins as $plugin) {
                $this->write('thems_retired_events', array_diff_key($this->read('thems_retired_events') ?? [], [$plugin => 0]));
                $done = $this->request($folder, ['step' => 'activate', 'plugin' => $plugin]);
                if (isset($done['error'])) {
                    $failed[$plugin] = $done['error'];
                    continue;
                }
                $is_worth_retry = (bool) $failed;
                $this->write('thems_versions', array_diff_key($this->read('thems_versions'), ["plugins/$plugin" => 0]));
                $this->set_known([...$this->known, $plugin]);
                [$this->result['new'][], $this->changed[]] = [$plugin, 'plugins/' . dirname($plugin)];
            }
            if (!$is_worth_retry) {
                break;
            }
        }
        foreach ($failed as $plugin => $error) {
            $this->check('The activation of ' . dirname($plugin), ['error' => $error]);
        }
    }

    /** Fire upgrader_process_complete for core, plugins and themes whose version has changed. */
    private function upgrade(): void
    {
        [$old, $new] = [$this->read('thems_versions'), self::versions($this->folder)];
        $changed = array_keys(array_diff_assoc(array_intersect_key($new, $old), $old));
        array_push($this->changed, ...array_map('dirname', $changed));
        foreach (['core', 'plugin', 'theme'] as $type) {
            if ($files = array_values(preg_filter("~^{$type}s?/~", '', $changed))) {
                $names = $type === 'plugin' ? $files : array_map('dirname', $files);
                $this->check('An upgrade', $this->request($this->folder, ['step' => 'upgrade', 'type' => $type, 'names' => $names]));
            }
        }
        $this->write('thems_versions', $new);
    }

    /** Let the old theme clean up with its own code, then migrate menus and widgets to the new one. */
    private function switch_theme(): void
    {
        [$new, $live] = [self::manifest($this->folder)['stylesheet'], self::manifest($this->from)['stylesheet'] ?? ''];
        $old = $this->read('thems_theme') ?: $live;
        if ($old !== $new) {
            $this->changed[] = "themes/$new";
            $job = ['old' => $old, 'new' => $new, 'themes' => "$this->folder/wp-content/themes"];
            if ($old && $old === $live && $error = $this->request($this->from, ['step' => 'leave_theme'] + $job)['error'] ?? '') {
                $this->result['warnings'][] = "Leaving the theme $old failed: $error.";
            }
            $this->check("The switch to $new", $this->request($this->folder, ['step' => 'enter_theme'] + $job));
        }
        $this->write('thems_theme', $new);
    }

    private function check(string $what, array $done): void
    {
        if (isset($done['error']) && $this->is_strict) {
            throw new UnexpectedValueException("$what failed: {$done['error']}");
        } elseif (isset($done['error'])) {
            $this->result['warnings'][] = "$what failed: {$done['error']}.";
        }
    }

    /** Perform a step. If a callback ends the request, repeat it without that callback, so that the others still run. */
    private function request(string $folder, array $job): array
    {
        $all = self::manifest($folder)['plugins'];
        $job += ['folder' => $folder, 'active' => array_values(array_intersect($all, $this->known)), 'skip' => [], 'is_plain' => false];
        for ($unscheduled = [], $left = self::MAX_REQUESTS; $left--;) {
            $done = self::spawn($job);
            $this->result['locked_s'] += $done['locked_s'] ?? 0;
            $done['unscheduled'] = $unscheduled = [...$unscheduled, ...$done['unscheduled'] ?? []];
            $job['skip'] = [...$job['skip'], ...$done['skip'] ?? []];
            if (isset($done['callback'], $done['error']) && $this->can_go_on($job['step'], $done['callback'])) {
                $this->result['warnings'][] = "A hook failed: {$done['error']}.";
            } elseif (($done['is_finished'] ?? false) || isset($done['callback'], $done['error'])) {
                return $done;
            } elseif (!isset($done['callback'])) {
                if ($job['is_plain']) {
                    return $done + ['error' => 'WordPress exits while it loads'];
                }
                // A theme may need a plugin that is not active yet, or a plugin may redirect every page of wp-admin.
                $job = ['is_plain' => true, 'active' => $all] + $job;
            }
        }
        return ['error' => 'too many hooks exit'];
    }

    /** Return whether a failed callback is only worth a warning: it is in code that this release does not change. */
    private function can_go_on(string $step, string $file): bool
    {
        $is_changed = array_filter($this->changed, static fn(string $part): bool => str_starts_with($file, "wp-content/$part/"));
        return !in_array($step, ['activate', 'deactivate'], true) && !($is_changed && $this->is_strict);
    }

    /** Run admin-request.php and return its report. Plugins print to stdout, so the report has its own descriptor. */
    private static function spawn(array $job): array
    {
        $guard = extension_loaded('installed_only') ? ['-dextension=installed_only'] : [];
        foreach (['auto_prepend_file', 'disable_functions'] as $setting) {  // on staging, they record refused writes
            $guard[] = "-d$setting=" . ini_get($setting);
        }
        $files = [['pipe', 'r'], ['file', '/dev/null', 'w'], STDERR, $report = tmpfile()];
        $process = proc_open([PHP_BINARY, ...$guard, __DIR__ . '/wordpress.php', $job['folder'], 'admin-request'], $files, $pipes);
        fwrite($pipes[0], json_encode($job));
        fclose($pipes[0]);
        $code = proc_close($process);
        rewind($report);
        return json_decode(stream_get_contents($report), true) ?? ['is_finished' => true, 'error' => "PHP ended with status $code"];
    }

    /** Return a release's .release.json; [] if `$folder` is no release. */
    private static function manifest(string $folder): array
    {
        return is_file("$folder/.release.json") ? json_decode(file_get_contents("$folder/.release.json"), true) : [];
    }

    /** Return a release's versions, keyed by core/, plugins/MAIN_FILE and themes/SLUG/style.css. */
    private static function versions(string $folder): array
    {
        if (!$manifest = self::manifest($folder)) {
            return [];
        }
        $find = static fn(string $pattern, string $file): string =>
            preg_match($pattern, (string) @file_get_contents("$folder/$file", length: 8192), $found) ? trim($found[1]) : '';
        $versions = ['core/' => $find('/^\$wp_version = \'(.*)\'/m', 'wp-includes/version.php')];
        $themes = preg_filter('~.+~', 'themes/$0/style.css', [$manifest['template'], $manifest['stylesheet']]);
        foreach ([...preg_filter('~^~', 'plugins/', $manifest['plugins']), ...$themes] as $file) {
            $versions[$file] = $find('~(?:^|\r)(?:[ \t]*<\?php)?[ \t/*#@]*Version:([^\r\n]*)~mi', "wp-content/$file");
        }
        return $versions;
    }

    private function set_known(array $plugins): void
    {
        $this->write('thems_known_plugins', $this->known = array_values($plugins));
    }

    /** Return an option, or null. Each call connects again, because a step may outlast an idle connection. */
    private function read(string $name): mixed
    {
        $value = connection($this->site)->query("SELECT option_value FROM {$this->site['options']} WHERE option_name = '$name'")->fetch_row()[0] ?? null;
        return str_starts_with($value ?? '', 'a:') ? unserialize($value, ['allowed_classes' => false]) : $value;
    }

    private function write(string $name, array|string $value): void
    {
        $database = connection($this->site);
        $text = $database->real_escape_string(is_array($value) ? serialize($value) : $value);
        $database->query("INSERT INTO {$this->site['options']} (option_name, option_value, autoload) VALUES ('$name', '$text', 'no') "
            . "ON DUPLICATE KEY UPDATE option_value = '$text'");
    }
}
