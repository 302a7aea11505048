-- Version 7 adds threads.

ALTER TABLE messages ADD COLUMN thread INTEGER;  -- The root, if the message is a reply and has not been removed
CREATE INDEX thread_replies ON messages (conversation, thread, seq_id, expires_at) WHERE thread IS NOT NULL;
ALTER TABLE queue ADD COLUMN thread INTEGER;
ALTER TABLE unconfirmed ADD COLUMN thread INTEGER;

-- Earlier versions stored a reply as a mere quote, so the messages with quotes are compared with the server's once.
UPDATE conversations
SET unverified_from = min(ifnull(unverified_from, first_quote), first_quote),
    unverified_to = max(ifnull(unverified_to, last_quote), last_quote)
FROM (
    SELECT conversation, min(seq_id) AS first_quote, max(seq_id) AS last_quote FROM messages
    WHERE quoted_seq_id IS NOT NULL GROUP BY conversation
)
WHERE id = conversation;
