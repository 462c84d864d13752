<?php

// Galera replicates only InnoDB, so the table option ENGINE is overridden. Columns, strings and comments stay.

namespace Thems\Site;

// Strings, quoted names, comments (but not the executable /*! and /*M!), words and single characters.
const TOKEN = '~\'(?:[^\'\\\\]++|\\\\.)*+\'|"(?:[^"\\\\]++|\\\\.)*+"|`[^`]*+`|/\*(?!M?!).*?\*/|(?:--\s|#)[^\n]*+|[\w$\x80-\xff]++|\S~s';
const COMMENT = '~^(/\*|--\s|#)~';
// Without "=", only these names make it an option: `ADD engine varchar(20)` adds a column.
const ENGINES = '/^(MyISAM|Aria|Maria|MEMORY|HEAP|ARCHIVE|CSV|MERGE|MRG_MyISAM|BLACKHOLE|RocksDB|TokuDB)$/i';
const BEFORE_NAMES = ['.', 'CHANGE', 'COLUMN', 'EXISTS', 'TABLE', 'AFTER', 'ADD', 'MODIFY'];

/** Return a CREATE TABLE or ALTER TABLE statement with InnoDB as its engine, and a row format that InnoDB has. */
function force_innodb(string $query): string
{
    preg_match_all(TOKEN, $query, $found, PREG_OFFSET_CAPTURE);
    $tokens = array_values(array_filter($found[0], static fn(array $token): bool => !preg_match(COMMENT, $token[0])));
    foreach (array_reverse(find_options(array_map('strtoupper', array_column($tokens, 0))), true) as $at => $value) {
        $query = substr_replace($query, $value, $tokens[$at][1], strlen($tokens[$at][0]));
    }
    return $query;
}

/** Return the new values of table options, by the position of the old value among the upper-case tokens. */
function find_options(array $words): array
{
    [$values, $depth, $in_partitions] = [[], 0, false];
    foreach ($words as $at => $word) {
        if ($word === 'SELECT') {
            break;  // CREATE TABLE … SELECT has its options before the query
        }
        $depth += (int) ($word === '(') - (int) ($word === ')');
        $in_partitions = $in_partitions || ($word === 'PARTITION' && !$depth);
        if (($depth && !$in_partitions) || in_array($words[$at - 1] ?? '', BEFORE_NAMES, true)) {
            continue;
        }
        $has_sign = ($words[$at + 1] ?? '') === '=';
        $value = trim($words[$place = $at + 1 + (int) $has_sign] ?? '', '\'"`');
        if ($word === 'ENGINE' && preg_match($has_sign ? '/^(?!INNODB$)[A-Z]\w*$/' : ENGINES, $value)) {
            $values[$place] = 'InnoDB';
        } elseif ($word === 'ROW_FORMAT' && in_array($value, ['FIXED', 'PAGE'], true)) {
            $values[$place] = 'DYNAMIC';
        }
    }
    return $values;
}
