-- Version 2 adds holes in the history, queued files, group members and folded search.

ALTER TABLE account ADD COLUMN generation INTEGER NOT NULL DEFAULT 0;      -- How often the store has been emptied
ALTER TABLE account ADD COLUMN contacts_as_of INTEGER NOT NULL DEFAULT 0;  -- The server's version of `contacts`
-- Both only grow. While `scrubbed` is lower, the write-ahead log or the file directory may hold removed data.
ALTER TABLE account ADD COLUMN removals INTEGER NOT NULL DEFAULT 0;
ALTER TABLE account ADD COLUMN scrubbed INTEGER NOT NULL DEFAULT 0;
UPDATE account SET removals = 1 WHERE user != 0;
CREATE TRIGGER count_deleted_message AFTER DELETE ON messages BEGIN
    UPDATE account SET removals = removals + 1;
END;

-- `ConversationRow` describes the columns.
ALTER TABLE conversations ADD COLUMN passed_to INTEGER NOT NULL DEFAULT 0;
ALTER TABLE conversations ADD COLUMN passed_ordinal INTEGER NOT NULL DEFAULT 0;
ALTER TABLE conversations ADD COLUMN last_hole INTEGER NOT NULL DEFAULT 0;
ALTER TABLE conversations ADD COLUMN unverified_from INTEGER;
ALTER TABLE conversations ADD COLUMN unverified_to INTEGER;
ALTER TABLE conversations ADD COLUMN is_behind INTEGER NOT NULL DEFAULT 0;
CREATE INDEX unverified_conversations ON conversations (id) WHERE unverified_to IS NOT NULL;
-- Version 1 did not note its holes, so all of its messages are compared with the server's once.
UPDATE conversations SET passed_to = highest, unverified_from = 1, unverified_to = highest WHERE highest > 0;

-- The index gets folded words that are separated by spaces, which the ASCII tokenizer leaves as they are.
DROP TABLE search;
CREATE VIRTUAL TABLE search USING fts5 (tokens, tokenize = 'ascii');
INSERT INTO search (search, rank) VALUES ('secure-delete', 1);

-- The files of queued messages, in order.
CREATE TABLE files (
    id INTEGER PRIMARY KEY,
    queue_id INTEGER NOT NULL,
    copy TEXT NOT NULL UNIQUE,          -- The name in the file directory
    name TEXT NOT NULL,
    type TEXT NOT NULL,
    size INTEGER NOT NULL,
    sha256 BLOB NOT NULL,
    is_thumbnail INTEGER NOT NULL,
    request_id BLOB,                    -- Set before the upload begins
    media INTEGER                       -- Set once the file is uploaded; 0 for a thumbnail that was refused
) STRICT;
CREATE INDEX files_of_messages ON files (queue_id);
CREATE TRIGGER delete_files_of_message AFTER DELETE ON queue BEGIN
    DELETE FROM files WHERE queue_id = old.id;
END;
CREATE TRIGGER count_deleted_file AFTER DELETE ON files BEGIN
    UPDATE account SET removals = removals + 1;
END;

-- The groups whose members are stored. The list was read from the server after the record `as_of`.
CREATE TABLE member_lists (conversation BLOB PRIMARY KEY, as_of INTEGER NOT NULL) STRICT;
CREATE TABLE members (
    conversation BLOB NOT NULL,
    user INTEGER NOT NULL,
    role INTEGER NOT NULL,
    join_seq_id INTEGER NOT NULL,
    nickname TEXT NOT NULL,
    extra TEXT NOT NULL,
    PRIMARY KEY (conversation, user)
) STRICT, WITHOUT ROWID;

-- Among the profiles that must be read (`read_at` is 0), those with a higher priority come first.
ALTER TABLE profiles ADD COLUMN priority INTEGER NOT NULL DEFAULT 0;
