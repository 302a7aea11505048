-- Version 8 adds calls.

ALTER TABLE messages ADD COLUMN call BLOB;  -- A `CallInfo`, if the message is a call and has not been removed

-- Earlier versions stored a call as an edited text, so the messages that may be one are read from the server again.
UPDATE messages SET is_stale = 1
WHERE is_changed AND (
    instr(wire, CAST('Call' AS BLOB)) OR instr(wire, CAST('Video call' AS BLOB))
    OR instr(wire, CAST('Missed ' AS BLOB)) OR instr(wire, CAST('Declined ' AS BLOB))
);
