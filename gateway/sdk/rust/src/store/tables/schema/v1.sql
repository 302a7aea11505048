-- The tables of version 1. Ids of 16 bytes are big-endian blobs, and times are Unix milliseconds on the server's
-- clock. A column named `wire` holds a message of client.proto; the columns beside it repeat what queries need.

-- Exactly one row. `user` is 0 until the first connection.
CREATE TABLE account (
    user INTEGER NOT NULL,
    name TEXT NOT NULL,
    history BLOB NOT NULL,              -- The history id that the session cursor refers to
    server_time INTEGER NOT NULL,       -- Simultaneous readings of the server's clock and the local one
    local_time INTEGER NOT NULL
) STRICT;
INSERT INTO account VALUES (0, '', x'', 0, 0);

-- The session cursor. A step is 8 big-endian bytes, because it may exceed SQLite's signed integers.
CREATE TABLE cursor (slot INTEGER PRIMARY KEY, step BLOB NOT NULL) STRICT;

-- `ConversationRow` describes the columns.
CREATE TABLE conversations (
    id BLOB PRIMARY KEY,
    wire BLOB NOT NULL,
    oldest INTEGER NOT NULL,
    highest INTEGER NOT NULL,
    counted_to INTEGER NOT NULL,
    lifetime_from INTEGER NOT NULL,
    last_change INTEGER NOT NULL,
    read_reported INTEGER NOT NULL,
    is_stale INTEGER NOT NULL,
    is_listed INTEGER NOT NULL,
    is_pinned INTEGER NOT NULL,
    last_time INTEGER NOT NULL,
    owes_receipt INTEGER NOT NULL
) STRICT;
CREATE INDEX stale_conversations ON conversations (id) WHERE is_stale;
CREATE INDEX conversations_owing_receipts ON conversations (id) WHERE owes_receipt;

-- Messages in their newest version, and the records that announce membership and group changes.
CREATE TABLE messages (
    id INTEGER PRIMARY KEY,
    conversation BLOB NOT NULL,
    seq_id INTEGER NOT NULL,
    sent_at INTEGER NOT NULL,
    expires_at INTEGER,                 -- NULL: never
    quoted_seq_id INTEGER,              -- The message that this one replies to
    is_countable INTEGER NOT NULL,      -- A message, as opposed to an announcement
    is_incoming INTEGER NOT NULL,       -- Unread while it is above the user's read position
    mentions_user INTEGER NOT NULL,
    is_changed INTEGER NOT NULL,        -- Edited, recalled or reacted to
    is_stale INTEGER NOT NULL DEFAULT 0,  -- Must be read from the server again
    wire BLOB NOT NULL,
    UNIQUE (conversation, seq_id)
) STRICT;
CREATE INDEX incoming_messages ON messages (conversation, seq_id, mentions_user, expires_at) WHERE is_incoming;
CREATE INDEX expiring_messages ON messages (expires_at) WHERE expires_at IS NOT NULL;
CREATE INDEX replies ON messages (conversation, quoted_seq_id) WHERE quoted_seq_id IS NOT NULL;
CREATE INDEX stale_messages ON messages (id) WHERE is_stale;

-- The full-text index. Its rowid is the message's `id`. With secure-delete, a deleted row's words leave the file.
CREATE VIRTUAL TABLE search USING fts5 (tokens, tokenize = 'unicode61 remove_diacritics 2');
INSERT INTO search (search, rank) VALUES ('secure-delete', 1);
CREATE TRIGGER unindex_deleted_message AFTER DELETE ON messages BEGIN
    DELETE FROM search WHERE rowid = old.id;
END;

-- Messages to send, in order. A row is deleted in the transaction that stores the message's record.
CREATE TABLE queue (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    conversation BLOB NOT NULL,
    client_msg_id BLOB NOT NULL,
    queued_at INTEGER NOT NULL,
    seq_id INTEGER,                     -- Set once the server has acknowledged the message
    refusal BLOB,                       -- An `Error` of client.proto, if the server refused the message permanently
    wire BLOB NOT NULL,
    UNIQUE (conversation, client_msg_id)
) STRICT;
CREATE INDEX acknowledged_messages ON queue (conversation, seq_id) WHERE seq_id IS NOT NULL;

-- Other members' delivered and read positions.
CREATE TABLE receipts (
    conversation BLOB NOT NULL,
    user INTEGER NOT NULL,
    delivered INTEGER NOT NULL,
    read INTEGER NOT NULL,
    PRIMARY KEY (conversation, user)
) STRICT;

CREATE TABLE contacts (user INTEGER PRIMARY KEY, wire BLOB NOT NULL) STRICT;

-- Every user that the other tables mention. `wire` is NULL until their profile has been read.
CREATE TABLE profiles (user INTEGER PRIMARY KEY, read_at INTEGER NOT NULL DEFAULT 0, wire BLOB) STRICT;
CREATE INDEX profiles_by_age ON profiles (read_at);
