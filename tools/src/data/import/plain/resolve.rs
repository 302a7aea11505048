//! Orders the staged messages, checks the lines against each other, and adds what the input only implies.
//!
//! Invariants: a row is removed only if it repeats another or is recorded as a problem. Every statement sorts or uses
//! an index, so the time is O(n log n) whatever the sizes of the conversations.

use fanout::extras::MEDIA_MAX;
use fanout::text::fold_name;
use rusqlite::{Connection, OptionalExtension, Result, params};
use sequencer::state::Changed;

use super::entry::NOBODY;
use crate::common::progress::Progress;

/// The tables whose rows belong to a conversation.
const CONVERSATION_TABLES: [&str; 5] = ["messages", "members", "reactions", "reads", "files"];
/// The account name of [`NOBODY`]. Its number makes it unlikely to be taken.
const NOBODY_NAME: &str = "deleted-user-000000";

/// Runs every step, after which the tables are consistent.
pub fn resolve(db: &Connection) -> Result<()> {
    let steps = [
        fill_sort_keys,
        sort_messages,
        resolve_repeated_messages,
        check_threads,
        flatten_threads,
        resolve_repeated_definitions,
        resolve_references,
        check_files,
        check_reactions,
        add_conversations,
        warn_about_similar_ids,
        add_members,
        add_missing_owners,
        check_conversations,
        add_users,
    ];
    let progress = Progress::begin("checked", steps.len() as u64);
    steps.into_iter().try_for_each(|step| step(db).map(|()| progress.add(1)))
}

/// Warns about references that only the destination can resolve. An import reports those that it cannot.
pub fn warn_about_unknown_messages(db: &Connection) -> Result<()> {
    let references = [
        ("messages", "reply_to", "AND m.rowid < r.rowid", "quote"),
        ("messages", "thread", "", "thread"),
        ("reactions", "message", "", "reaction"),
        ("reads", "message", "", "read position"),
    ];
    references.into_iter().try_for_each(|(table, column, is_earlier, what)| {
        db.execute_batch(&format!(
            "INSERT INTO warnings
             SELECT line, '{column}: the conversation has no earlier message ' || json_quote({column})
                 || '; the {what} will be left out, unless that message is already imported'
             FROM {table} r WHERE {column} NOT NULL AND NOT EXISTS
                 (SELECT 1 FROM messages m WHERE m.id = r.{column} AND m.conversation = r.conversation {is_earlier})"
        ))
    })
}

pub fn warn_about_unlisted_senders(db: &Connection) -> Result<()> {
    db.execute_batch(&format!(
        "INSERT INTO warnings SELECT line, 'the sender ' || json_quote(user) || ' has no member line for '
             || json_quote(conversation) || '; the messages are kept, but give no membership'
         FROM participants WHERE is_sender AND NOT is_listed AND conversation IN listed AND user != '{NOBODY}'"
    ))
}

/// The id of the group with the most current members, and their number.
pub fn largest_group(db: &Connection) -> Result<Option<(String, u64)>> {
    let query = "SELECT conversation, count(DISTINCT user) FROM members
        WHERE left_at IS NULL AND conversation IN (SELECT id FROM conversations WHERE NOT is_direct)
        GROUP BY 1 ORDER BY 2 DESC LIMIT 1";
    db.query_row(query, [], |row| row.try_into()).optional()
}

/// Drops the indexes of a conversation in which some are missing. A message without a time follows those above it.
fn fill_sort_keys(db: &Connection) -> Result<()> {
    db.execute_batch(
        "CREATE TABLE mixed AS
         SELECT conversation, count(time) % count(*) AS has_some_times, count(position) % count(*) AS has_some_positions
         FROM unsorted GROUP BY conversation HAVING has_some_times OR has_some_positions;

         INSERT INTO warnings SELECT min(line), 'only some messages of ' || json_quote(conversation)
             || ' have an index, so all are ordered by time' FROM unsorted
         WHERE position IS NULL AND conversation IN (SELECT conversation FROM mixed WHERE has_some_positions)
         GROUP BY conversation;

         UPDATE unsorted SET position = NULL
         WHERE conversation IN (SELECT conversation FROM mixed WHERE has_some_positions);

         UPDATE unsorted SET sort_time = above.latest FROM (
             SELECT rowid AS row, max(sort_time) OVER (PARTITION BY conversation ORDER BY rowid) AS latest
             FROM unsorted WHERE conversation IN (SELECT conversation FROM mixed WHERE has_some_times)
         ) above WHERE unsorted.rowid = above.row AND time IS NULL;",
    )
}

/// Sorts by index, time and line. A reply above a message of the same time that it answers moves just below it.
fn sort_messages(db: &Connection) -> Result<()> {
    db.execute_batch(
        "CREATE INDEX replies ON unsorted (conversation, ifnull(reply_to, thread))
         WHERE ifnull(reply_to, thread) NOT NULL;
         CREATE TABLE ties AS SELECT r.rowid AS reply, min(q.rowid) AS quoted FROM unsorted q CROSS JOIN unsorted r
         ON r.conversation = q.conversation AND ifnull(r.reply_to, r.thread) = q.id AND r.sort_time IS q.sort_time
         GROUP BY 1;
         CREATE INDEX ties_by_quoted ON ties (quoted);

         CREATE TABLE places (row INTEGER PRIMARY KEY, place, depth);
         WITH RECURSIVE chain (row, place, depth) AS (
             SELECT DISTINCT quoted, quoted, 0 FROM ties WHERE quoted NOT IN (SELECT reply FROM ties)
             UNION ALL SELECT reply, max(reply, place), depth + 1 FROM chain CROSS JOIN ties ON quoted = row
         ) INSERT INTO places SELECT * FROM chain;

         INSERT INTO messages
         SELECT line, conversation, id, has_id, sender, recipient, time, reply_to, text, u.rowid, 0, is_deleted, thread
         FROM unsorted u LEFT JOIN places ON row = u.rowid
         ORDER BY conversation, position, sort_time, tiebreak NULLS LAST, ifnull(place, u.rowid), depth, u.rowid;

         DROP TABLE unsorted;
         CREATE INDEX messages_by_id ON messages (id, conversation);
         CREATE INDEX messages_in_order ON messages (conversation);",
    )
}

/// Keeps one of the lines with the same id, as a join with a table of files repeats them. Equal lines without ids are
/// separate messages.
fn resolve_repeated_messages(db: &Connection) -> Result<()> {
    db.execute_batch(
        "CREATE TABLE repeats AS
         SELECT m.rowid AS row, serial, has_id,
             first_value(m.rowid) OVER same AS original, row_number() OVER same - 1 AS number
         FROM (SELECT id, conversation FROM messages GROUP BY id, conversation HAVING count(*) > 1)
         CROSS JOIN messages m USING (id, conversation)
         WINDOW same AS (PARTITION BY id, conversation ORDER BY serial);
         CREATE INDEX repeats_by_serial ON repeats (serial);

         UPDATE messages SET occurrence = number FROM repeats WHERE messages.rowid = row AND NOT repeats.has_id;",
    )?;
    refuse(
        db,
        "messages",
        "SELECT row, 'an earlier line has a different message with the id ' || json_quote(m.id)
         FROM repeats r CROSS JOIN messages m ON m.rowid = row CROSS JOIN messages o ON o.rowid = original
         WHERE r.has_id AND (m.sender, m.time, m.text, m.reply_to, m.thread, m.is_deleted)
             IS NOT (o.sender, o.time, o.text, o.reply_to, o.thread, o.is_deleted)",
    )?;
    db.execute_batch(
        "DELETE FROM files WHERE owner IN (SELECT serial FROM repeats WHERE row IN (SELECT row FROM refused));
         DELETE FROM messages WHERE rowid IN (SELECT row FROM repeats WHERE has_id AND number > 0);",
    )
}

fn check_threads(db: &Connection) -> Result<()> {
    refuse(
        db,
        "messages",
        "SELECT r.rowid, 'thread: the root ' || json_quote(r.thread) || ' is not earlier than this message'
         FROM messages r CROSS JOIN messages m ON m.id = r.thread AND m.conversation = r.conversation
         WHERE r.thread NOT NULL AND m.rowid > r.rowid",
    )
}

/// Gives a reply to a reply the root of their thread, because the destination may lack the reply in between.
fn flatten_threads(db: &Connection) -> Result<()> {
    db.execute_batch(
        "CREATE TABLE nested (reply INTEGER PRIMARY KEY, parent INTEGER);
         INSERT OR IGNORE INTO nested SELECT r.rowid, p.rowid
         FROM messages r CROSS JOIN messages p ON p.id = r.thread AND p.conversation = r.conversation
         WHERE r.thread NOT NULL AND p.thread NOT NULL;
         CREATE INDEX nested_by_parent ON nested (parent);

         WITH RECURSIVE chain (row, root) AS (
             SELECT rowid, thread FROM messages WHERE rowid IN (SELECT parent FROM nested EXCEPT SELECT reply FROM nested)
             UNION ALL SELECT reply, root FROM chain CROSS JOIN nested ON parent = row
         ) UPDATE messages SET thread = root FROM chain WHERE messages.rowid = row;",
    )
}

fn resolve_repeated_definitions(db: &Connection) -> Result<()> {
    drop_repeats(db, "users", "id, name, hash, nickname, external_id, issuer, subject, is_disabled")?;
    drop_repeats(db, "conversations", "id, title, is_direct, created, is_archived")?;
    drop_repeats(db, "members", "conversation, user, role, joined_at, left_at")?;
    drop_repeats(db, "contacts", "user, peer, is_block")?;
    refuse_repeats(db, "users", "id", "an earlier line has a different user with this id")?;
    refuse_repeats(db, "users", "ifnull(external_id, rowid)", "an earlier user has the same external_id")?;
    refuse_repeats(db, "users", "issuer, ifnull(subject, rowid)", "an earlier user has the same issuer and subject")?;
    refuse_repeats(db, "conversations", "id", "an earlier line has a different conversation with this id")?;
    refuse_repeats(
        db,
        "members",
        "conversation, user, joined_at",
        "an earlier line gives this member another role or left_at",
    )?;
    db.execute_batch(
        "CREATE UNIQUE INDEX users_by_id ON users (id);
         CREATE UNIQUE INDEX conversations_by_id ON conversations (id);
         CREATE INDEX members_by_user ON members (conversation, user);",
    )
}

/// Finds the conversation of each line that names only a message.
fn resolve_references(db: &Connection) -> Result<()> {
    for table in ["reactions", "reads", "files"] {
        db.execute_batch(&format!(
            "UPDATE {table} SET conversation = (SELECT conversation FROM messages WHERE id = message)
             WHERE conversation IS NULL AND (SELECT 1 FROM messages WHERE id = message LIMIT 1 OFFSET 1) IS NULL;
             CREATE INDEX {table}_by_message ON {table} (conversation, message);"
        ))?;
        if table == "files" {
            db.execute_batch("INSERT INTO incomplete SELECT NULL, message FROM files WHERE conversation IS NULL")?;
        }
        let unresolved = format!(
            "SELECT rowid, 'conversation is missing, and ' || iif(EXISTS (SELECT 1 FROM messages WHERE id = message),
                 'several conversations have a', 'the input has no') || ' message ' || json_quote(message)
             FROM {table} WHERE conversation IS NULL"
        );
        refuse(db, table, &unresolved)?;
    }
    Ok(())
}

/// Refuses the messages that would lack a file, because a later run cannot attach it.
fn check_files(db: &Connection) -> Result<()> {
    db.execute_batch(
        "UPDATE files SET occurrence = number FROM repeats WHERE owner = serial AND NOT has_id;
         CREATE INDEX files_by_occurrence ON files (conversation, message, occurrence);",
    )?;
    drop_repeats(db, "files", "conversation, message, occurrence, path, name")?;
    let overfull = format!(
        "SELECT m.rowid, 'a message can have at most {MEDIA_MAX} files' FROM (
             SELECT conversation, message AS id, occurrence FROM files GROUP BY 1, 2, 3 HAVING count(*) > {MEDIA_MAX}
         ) CROSS JOIN messages m USING (id, conversation, occurrence)"
    );
    refuse(db, "messages", &overfull)?;
    refuse(
        db,
        "messages",
        "SELECT rowid, 'another line of this message, or one of its files, is invalid' FROM messages
         WHERE (id, conversation) IN (SELECT message, conversation FROM incomplete WHERE conversation NOT NULL)
             OR id IN (SELECT message FROM incomplete WHERE conversation IS NULL)",
    )?;
    let orphans = "files WHERE NOT EXISTS
        (SELECT 1 FROM messages m WHERE m.id = files.message AND m.conversation = files.conversation)";
    // The line of such a file is that of its message, which has been reported.
    db.execute_batch(&format!("DELETE FROM {orphans} AND owner NOT NULL"))?;
    let cause = "'there is no message ' || json_quote(message) || ' to attach the file to'";
    refuse(db, "files", &format!("SELECT rowid, {cause} FROM {orphans}"))
}

fn check_reactions(db: &Connection) -> Result<()> {
    db.execute_batch("DELETE FROM reactions WHERE (message, conversation) IN (SELECT id, conversation FROM messages WHERE is_deleted)")?;
    // The server ignores the selector that makes a character an emoji.
    let (same, most) = ("conversation, message, replace(reaction, char(0xfe0f), '')", Changed::REACTIONS_MAX);
    drop_repeats(db, "reactions", &format!("{same}, user"))?;
    let excess = format!(
        "SELECT row, 'the message already has {most} different reactions' FROM (
             SELECT row, dense_rank() OVER (PARTITION BY conversation, message ORDER BY earliest) AS number
             FROM (SELECT rowid AS row, *, min(rowid) OVER (PARTITION BY {same}) AS earliest FROM reactions)
         ) WHERE number > {most}"
    );
    refuse(db, "reactions", &excess)
}

/// Adds the conversations that have no line. One is a 1:1 if a message has a recipient.
fn add_conversations(db: &Connection) -> Result<()> {
    db.execute_batch(
        "INSERT INTO participants
         SELECT min(line), conversation, user, max(is_listed), max(is_sender), min(time) FROM (
             SELECT line, conversation, sender AS user, 0 AS is_listed, 1 AS is_sender, time FROM messages
             UNION ALL SELECT line, conversation, recipient, 0, 0, NULL FROM messages WHERE recipient NOT NULL
             UNION ALL SELECT line, conversation, user, 1, 0, NULL FROM members
             UNION ALL SELECT line, conversation, user, 0, 0, NULL FROM reactions
             UNION ALL SELECT line, conversation, user, 0, 0, NULL FROM reads
         ) GROUP BY conversation, user;
         CREATE INDEX participants_by_user ON participants (conversation, user);

         INSERT OR IGNORE INTO conversations (line, id) SELECT min(line), conversation FROM participants GROUP BY 2;
         UPDATE conversations SET is_direct = id IN (SELECT conversation FROM messages WHERE recipient NOT NULL)
         WHERE is_direct IS NULL;",
    )?;
    refuse(
        db,
        "messages",
        "SELECT rowid, 'the message has a recipient, but its conversation is a group' FROM messages
         WHERE recipient NOT NULL AND conversation IN (SELECT id FROM conversations WHERE NOT is_direct)",
    )
}

/// Warns about unnamed groups whose ids may be two spellings of one name.
fn warn_about_similar_ids(db: &Connection) -> Result<()> {
    db.execute_batch("CREATE TABLE spellings (line, id, folded)")?;
    let mut insert = db.prepare("INSERT INTO spellings VALUES (?, ?, ?)")?;
    let mut groups = db.prepare("SELECT line, id FROM conversations WHERE title IS NULL AND NOT is_direct")?;
    for group in groups.query_map([], |row| row.try_into())? {
        let (line, id): (u64, String) = group?;
        insert.execute(params![line, id, fold_name(id.trim_end_matches('.'))])?;
    }
    db.execute_batch(
        "INSERT INTO warnings
         SELECT line, json_quote(id) || ' and ' || json_quote(other) || ' look alike, but become separate groups'
         FROM (SELECT *, first_value(id) OVER (PARTITION BY folded ORDER BY line) AS other FROM spellings)
         WHERE id != other",
    )
}

/// Makes every participant a member, unless the group has member lines. A sender whom those omit has left the group,
/// and must not gain access to it again.
fn add_members(db: &Connection) -> Result<()> {
    db.execute_batch(&format!(
        "INSERT INTO listed SELECT conversation FROM members;
         DELETE FROM listed WHERE conversation IN (SELECT id FROM conversations WHERE is_direct);

         INSERT INTO members SELECT line, conversation, user, 'member', NULL, NULL FROM participants
         WHERE NOT is_listed AND conversation NOT IN listed
             AND (user != '{NOBODY}' OR conversation IN (SELECT id FROM conversations WHERE is_direct));

         INSERT INTO warnings SELECT line, 'the messages have no times, so this member sees them all' FROM members
         WHERE ifnull(joined_at, left_at) NOT NULL AND conversation IN
             (SELECT conversation FROM participants WHERE is_sender GROUP BY 1 HAVING count(first_time) = 0);

         INSERT INTO warnings SELECT line, 'a group has only one owner, so this one becomes an admin' FROM (
             SELECT line, row_number() OVER (PARTITION BY conversation ORDER BY line, user) AS number FROM members
             WHERE role = 'owner' AND left_at IS NULL AND conversation IN listed
         ) WHERE number > 1;"
    ))?;
    refuse(
        db,
        "reads",
        "SELECT rowid, 'the user ' || json_quote(user) || ' is not a member of ' || json_quote(conversation)
         FROM reads r
         WHERE NOT EXISTS (SELECT 1 FROM members m WHERE m.conversation = r.conversation AND m.user = r.user)",
    )
}

/// Gives each group without a current member an owner who cannot sign in.
fn add_missing_owners(db: &Connection) -> Result<()> {
    db.execute_batch(&format!(
        "CREATE TABLE abandoned AS SELECT line, id FROM conversations WHERE NOT is_direct AND id NOT IN partly_listed
             AND id NOT IN (SELECT conversation FROM members WHERE left_at IS NULL);
         INSERT INTO members SELECT line, id, '{NOBODY}', 'member', NULL, NULL FROM abandoned;
         INSERT INTO participants SELECT line, id, '{NOBODY}', 1, 0, NULL FROM abandoned
         WHERE id NOT IN (SELECT conversation FROM participants WHERE user = '{NOBODY}');"
    ))
}

/// Refuses the conversations that cannot exist, with all their lines.
fn check_conversations(db: &Connection) -> Result<()> {
    db.execute_batch(
        "INSERT INTO impossible
         SELECT id, 'the 1:1 ' || json_quote(id) || ' needs 2 users, but its lines name ' || users
         FROM (SELECT *, (SELECT count(*) FROM participants WHERE conversation = id) AS users FROM conversations)
         WHERE is_direct AND users != 2
             AND NOT (users = 1 AND id IN (SELECT conversation FROM messages WHERE sender = recipient));
         INSERT INTO impossible SELECT id, 'the group ' || json_quote(id) || ' has no current member who could own it'
         FROM conversations
         WHERE NOT is_direct AND id NOT IN (SELECT conversation FROM members WHERE left_at IS NULL);",
    )?;
    refuse(
        db,
        "conversations",
        "SELECT c.rowid, cause FROM impossible CROSS JOIN conversations c ON id = conversation",
    )?;
    CONVERSATION_TABLES.into_iter().try_for_each(|table| {
        refuse(db, table, &format!("SELECT t.rowid, cause FROM impossible CROSS JOIN {table} t USING (conversation)"))
    })?;
    // A line that implied a conversation or a member is reported once.
    drop_repeats(db, "problems", "line, iif(cause IN (SELECT cause FROM impossible), cause, rowid)")
}

/// Adds the users that have no line.
fn add_users(db: &Connection) -> Result<()> {
    db.execute_batch(&format!(
        "INSERT OR IGNORE INTO users (line, id) SELECT min(line), user FROM (
             SELECT line, user FROM participants WHERE conversation IN (SELECT id FROM conversations)
             UNION ALL SELECT line, user FROM contacts
             UNION ALL SELECT line, peer FROM contacts
         ) GROUP BY user ORDER BY 1, 2;
         UPDATE users SET name = '{NOBODY_NAME}', nickname = 'Deleted user', is_disabled = 1 WHERE id = '{NOBODY}';"
    ))
}

/// Keeps the first of the rows that are equal in `columns`.
fn drop_repeats(db: &Connection, table: &str, columns: &str) -> Result<()> {
    db.execute_batch(&format!(
        "DELETE FROM {table} WHERE rowid NOT IN (SELECT min(rowid) FROM {table} GROUP BY {columns})"
    ))
}

/// Refuses all but the first of the rows that are equal in `columns`.
fn refuse_repeats(db: &Connection, table: &str, columns: &str, cause: &str) -> Result<()> {
    let numbered = format!("SELECT rowid AS row, row_number() OVER (PARTITION BY {columns} ORDER BY rowid) AS number");
    refuse(db, table, &format!("SELECT row, '{cause}' FROM ({numbered} FROM {table}) WHERE number > 1"))
}

/// Turns rows into problems. The query returns the rowid and the cause of each.
fn refuse(db: &Connection, table: &str, query: &str) -> Result<()> {
    db.execute_batch(&format!(
        "DELETE FROM refused;
         INSERT INTO refused {query};
         INSERT INTO problems SELECT line, cause FROM refused CROSS JOIN {table} t ON t.rowid = row;
         DELETE FROM {table} WHERE rowid IN (SELECT row FROM refused);"
    ))
}
