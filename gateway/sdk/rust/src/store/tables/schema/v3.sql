-- Version 3: streamed messages.

ALTER TABLE messages ADD COLUMN is_streaming INTEGER NOT NULL DEFAULT 0;  -- The content is a placeholder
CREATE INDEX streaming_messages ON messages (id) WHERE is_streaming;
