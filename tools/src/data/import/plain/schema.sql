-- The staging database. `line` is a position in the input, and times are milliseconds since 1970.

PRAGMA journal_mode = OFF;
PRAGMA temp_store = FILE;
-- In KiB. It also bounds each sort, which spills to a file.
PRAGMA cache_size = -8192;

-- One table for each type of line, without indexes, so that loading only appends.
CREATE TABLE users (line, id, name, hash, nickname, external_id, issuer, subject, is_disabled);
CREATE TABLE conversations (line, id, title, is_direct, created, is_archived);
CREATE TABLE members (line, conversation, user, role, joined_at, left_at);
CREATE TABLE contacts (line, user, peer, is_block);
CREATE TABLE reactions (line, conversation, message, user, reaction);
CREATE TABLE reads (line, conversation, message, user, time);
-- `owner` is the serial number (the rowid in `unsorted`) of the message on the same line, if any.
CREATE TABLE files (line, conversation, message, path, name, mime, owner, occurrence);
-- Without `has_id`, `id` is a hash of the content. `sort_time` is in nanoseconds, and `tiebreak` orders equal ones.
CREATE TABLE unsorted (
    line, conversation, id, has_id, sender, recipient, time, reply_to, text, position, sort_time, tiebreak, is_deleted,
    thread
);

-- The messages, by conversation and in their final order. `occurrence` tells apart equal messages without ids.
CREATE TABLE messages (
    line, conversation, id, has_id, sender, recipient, time, reply_to, text, serial, occurrence, is_deleted, thread
);
-- The users that any line of a conversation names, with the time of their first message.
CREATE TABLE participants (line, conversation, user, is_listed, is_sender, first_time);
-- The keys that the accounts will reserve in the server's table of names.
CREATE TABLE name_keys (key PRIMARY KEY, user) WITHOUT ROWID;
CREATE TABLE accounts (line, id, name, hash, nickname, external_id, issuer, subject, is_disabled);

-- The groups that have member lines, even invalid ones.
CREATE TABLE listed (conversation PRIMARY KEY ON CONFLICT IGNORE);
-- The groups that have an invalid member line.
CREATE TABLE partly_listed (conversation PRIMARY KEY ON CONFLICT IGNORE);
-- The conversations that are refused with all their lines.
CREATE TABLE impossible (conversation PRIMARY KEY ON CONFLICT IGNORE, cause);
-- The messages of which a line is invalid. `conversation` is NULL if that line did not give it.
CREATE TABLE incomplete (conversation, message);

CREATE TABLE problems (line, cause);
CREATE TABLE warnings (line, cause);
-- The rows that the current check refuses.
CREATE TABLE refused (row, cause);

BEGIN;
