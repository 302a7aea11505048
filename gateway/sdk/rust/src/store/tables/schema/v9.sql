-- Version 9 adds end-to-end encryption.

-- The conversations that this device has seen encrypted. A row is never removed, whatever the server says.
CREATE TABLE encrypted (
    id BLOB PRIMARY KEY,
    from_seq_id INTEGER NOT NULL  -- No record from this one on is plaintext
) STRICT;

-- The rows of the device's keyring, which `skein-keys` defines.
CREATE TABLE keys (
    id TEXT PRIMARY KEY,
    value BLOB NOT NULL
) STRICT;

ALTER TABLE messages ADD COLUMN is_waiting INTEGER NOT NULL DEFAULT 0;  -- It is an envelope whose key has not arrived
CREATE INDEX waiting_messages ON messages (id) WHERE is_waiting;

-- Earlier versions stored envelopes as they came, so the messages that may have kind 11 are read from the server again.
UPDATE messages SET is_stale = 1 WHERE instr(wire, x'200b29');
