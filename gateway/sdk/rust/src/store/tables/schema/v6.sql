-- Version 6 hands back the edits that a restore has lost.

ALTER TABLE queue ADD COLUMN edit_of INTEGER;  -- Set if the row is a new version of the message with this seq_id

ALTER TABLE unconfirmed ADD COLUMN edited_at INTEGER NOT NULL DEFAULT 0;
ALTER TABLE unconfirmed ADD COLUMN edit_of INTEGER;  -- Set if the server has the message, so only its edit is in doubt
