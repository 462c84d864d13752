<?php

/*
Plugin Name: PHP sessions
Description: Stores PHP sessions in the database, so that plugins that use $_SESSION work across all web servers.
*/

session_set_save_handler(new class implements SessionHandlerInterface, SessionUpdateTimestampHandlerInterface {
    private function name(string $id): string
    {
        return 'thems_session_' . hash('sha256', $id);  // hashed, so that read access to the database cannot hijack a session
    }

    public function open(string $path, string $name): bool
    {
        return true;
    }

    public function read(string $id): string
    {
        return (string) base64_decode((string) get_transient($this->name($id)));
    }

    public function write(string $id, string $data): bool
    {
        set_transient($this->name($id), base64_encode($data), DAY_IN_SECONDS);
        return true;
    }

    public function destroy(string $id): bool
    {
        delete_transient($this->name($id));
        return true;
    }

    public function validateId(string $id): bool
    {
        return get_transient($this->name($id)) !== false;
    }

    public function updateTimestamp(string $id, string $data): bool
    {
        return true;  // the data is unchanged, so skip the write
    }

    public function close(): bool
    {
        return true;
    }

    public function gc(int $lifetime): int
    {
        return 0;  // WordPress deletes expired transients
    }
}, true);
