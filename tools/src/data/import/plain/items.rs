//! Converts the resolved tables into the items of a merge, in the order that it needs.
//!
//! Invariant: only one item is in memory at a time, however large a conversation is.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use fanout::Limits;
use fanout::service::rules::check_title;
use logstore::id::TimeMs;
use rusqlite::{Connection, Result, Row, Statement, params};

use super::entry::NOBODY;
use super::key::message_key;
use crate::common::exit::Outcome;
use crate::common::time::now_ms;
use crate::data::import::merge::model::{
    Action, Attachment, Contact, Conversation, Event, Item, Message, MessageKey, ReadUpto, Shape, User,
};

/// The title of a group that has none, and whose id is not a valid one.
const FALLBACK_TITLE: &str = "Imported group";

const USERS: &str = "SELECT line, id, name, ifnull(hash, ''), ifnull(nickname, ''), ifnull(external_id, ''),
        id IN (SELECT id FROM users WHERE name != id) AS has_name, issuer, subject, is_disabled
    FROM accounts";

const CONTACTS: &str = "SELECT line, user, peer, is_block FROM contacts ORDER BY is_block, rowid";

/// The owner is the current member with the highest role, and among those the earliest.
const CONVERSATIONS: &str = "
    SELECT line, id, is_direct, ifnull(title, id) AS name, created, id IN listed AS lists_members,
        title AS stated_title, is_archived,
        EXISTS (SELECT 1 FROM members WHERE conversation = c.id AND role = 'owner' AND left_at IS NULL) AS states_owner,
        (SELECT min(has_id) FROM messages WHERE conversation = c.id) AS has_ids,
        (SELECT min(first_time) FROM participants WHERE conversation = c.id) AS first_message,
        (SELECT min(ifnull(joined_at, left_at)) FROM members WHERE conversation = c.id) AS first_change,
        (SELECT min(user) FROM participants WHERE conversation = c.id) AS low,
        (SELECT max(user) FROM participants WHERE conversation = c.id) AS high,
        (SELECT user FROM members m CROSS JOIN participants USING (conversation, user)
         WHERE conversation = c.id AND left_at IS NULL
         ORDER BY role != 'owner', role != 'admin', iif(role = 'owner', m.line, joined_at), first_time NULLS LAST,
             m.line, user) AS owner
    FROM conversations c ORDER BY id";

/// The joins and leaves of a group. Its owner (?2) never leaves, and periods that touch are joined. If the messages
/// have no times (not ?3), everyone joins before them and former members leave after them.
const MEMBERSHIP_CHANGES: &str = "
    SELECT line, user, iif(?3, joined_at, NULL) AS time, 0 AS is_leave,
        first_value(role) OVER (PARTITION BY user ORDER BY left_at DESC NULLS FIRST) != 'member' AS is_admin,
        iif(?3, joined_at, NULL) AS due, iif(user = ?2, NULL, left_at) AS until
    FROM members m WHERE conversation = ?1 AND ?2 NOT NULL
    UNION ALL
    SELECT line, user, left_at, 1, 0, iif(?3, left_at + 1, 1 << 62), NULL
    FROM members m WHERE conversation = ?1 AND user != ?2 AND left_at NOT NULL AND NOT EXISTS (
        SELECT 1 FROM members o WHERE o.conversation = ?1 AND o.user = m.user
            AND (NOT ?3 OR ifnull(o.joined_at <= m.left_at, 1)) AND ifnull(o.left_at > m.left_at, 1))
    ORDER BY due, is_leave DESC, user";

const ROSTER: &str = "SELECT user, max(left_at IS NULL) FROM members WHERE conversation = ? GROUP BY user";

const MESSAGES: &str = "SELECT line, sender, time, id, occurrence, text, reply_to, is_deleted, thread FROM messages WHERE conversation = ? ORDER BY rowid";

const FILES: &str =
    "SELECT path, name, mime FROM files WHERE conversation = ? AND message = ? AND occurrence = ? ORDER BY rowid";

const REACTIONS: &str =
    "SELECT line, user, NULL, message, reaction FROM reactions WHERE conversation = ? AND message = ? ORDER BY rowid";

/// The reactions to messages that an earlier run may have imported.
const OTHER_REACTIONS: &str = "
    SELECT line, user, NULL, message, reaction FROM reactions WHERE conversation = ?1
    AND NOT EXISTS (SELECT 1 FROM messages m WHERE m.id = message AND m.conversation = ?1) ORDER BY message, rowid";

/// A member without a read line has read everything, and one whose line has no position has read nothing.
const READS: &str = "
    SELECT line, user, NULL, message, time FROM reads WHERE conversation = ?1 AND ifnull(message, time) NOT NULL
    UNION ALL
    SELECT min(line), user, NULL, NULL, NULL FROM members
    WHERE conversation = ?1 AND user NOT IN (SELECT user FROM reads WHERE conversation = ?1) GROUP BY user";

type Sink<'a> = &'a mut dyn FnMut(Item) -> Outcome;

/// The name of the system that the input comes from, which keeps its ids apart from those of others.
#[derive(Clone, Copy)]
pub struct Namespace<'a>(pub Option<&'a str>);

/// Passes every item to `sink`.
pub fn for_each(db: &Connection, ids: Namespace<'_>, limits: &Limits, sink: Sink<'_>) -> Outcome {
    db.prepare(USERS)?.query_map([], |row| ids.user(row))?.try_for_each(|item| sink(item?))?;
    db.prepare(CONTACTS)?.query_map([], |row| ids.contact(row))?.try_for_each(|item| sink(item?))?;
    let (mut conversations, mut events) = (db.prepare(CONVERSATIONS)?, Events::prepare(db, ids)?);
    // A line that was left out may have been a member's.
    let is_complete = !db.prepare("SELECT 1 FROM problems")?.exists([])?;
    let (mut rows, mut members) = (conversations.query([])?, db.prepare(ROSTER)?);
    while let Some(row) = rows.next()? {
        let mut conversation = ids.conversation(row, limits)?;
        if is_complete && conversation.lists_members {
            let roster =
                members.query_map([row.get::<_, String>("id")?], |row| Ok((ids.qualify(row.get(0)?), row.get(1)?)))?;
            conversation.roster = Some(roster.collect::<Result<_>>()?);
        }
        sink(Item::Conversation(conversation))?;
        events.of_conversation(row, sink)?;
    }
    Ok(())
}

/// The queries for the events of a conversation.
struct Events<'a> {
    ids: Namespace<'a>,
    changes: Statement<'a>,
    messages: Statement<'a>,
    files: Statement<'a>,
    reactions: Statement<'a>,
    other_reactions: Statement<'a>,
    reads: Statement<'a>,
}

impl<'a> Events<'a> {
    fn prepare(db: &'a Connection, ids: Namespace<'a>) -> Result<Events<'a>> {
        Ok(Events {
            ids,
            changes: db.prepare(MEMBERSHIP_CHANGES)?,
            messages: db.prepare(MESSAGES)?,
            files: db.prepare(FILES)?,
            reactions: db.prepare(REACTIONS)?,
            other_reactions: db.prepare(OTHER_REACTIONS)?,
            reads: db.prepare(READS)?,
        })
    }

    fn of_conversation(&mut self, conversation: &Row<'_>, sink: Sink<'_>) -> Outcome {
        let (ids, id): (_, String) = (self.ids, conversation.get("id")?);
        // A 1:1 has no owner, and thus no changes of membership.
        let owner: Option<String> = if conversation.get("is_direct")? { None } else { conversation.get("owner")? };
        let (line, user) = (conversation.get("line")?, owner.clone().map(|owner| ids.qualify(owner)));
        let by_owner = |action: Option<Action>| {
            Some(Item::Event(Event { line, user: user.clone()?, time: None, action: action? }))
        };
        let own = Action::Own { is_stated: conversation.get("states_owner")? };
        by_owner(conversation.get::<_, bool>("lists_members")?.then_some(own)).map(&mut *sink).transpose()?;
        self.other_reactions.query_map([&id], |row| ids.reaction(&id, row))?.try_for_each(|item| sink(item?))?;
        self.history(&id, owner, conversation.get("first_message")?, sink)?;
        let rename = conversation.get::<_, Option<String>>("stated_title")?.map(Action::Rename);
        let archive = conversation.get::<_, Option<bool>>("is_archived")?.map(Action::Archive);
        [rename, archive].into_iter().filter_map(by_owner).try_for_each(&mut *sink)?;
        self.reads.query_map([&id], |row| ids.read(&id, row))?.try_for_each(|item| sink(item?))
    }

    /// Interleaves the changes of membership with the messages, each of which is followed by its reactions.
    fn history(&mut self, id: &str, owner: Option<String>, first_time: Option<u64>, sink: Sink<'_>) -> Outcome {
        let ids = self.ids;
        let change = |row: &Row<'_>| Ok((row.get::<_, Option<u64>>("due")?, ids.membership_change(row)?));
        let mut changes = self.changes.query_map(params![id, owner, first_time.is_some()], change)?.peekable();
        let mut messages = self.messages.query([id])?;
        while let Some(row) = messages.next()? {
            let (time, message, occurrence): (Option<u64>, String, u64) = (row.get(2)?, row.get(3)?, row.get(4)?);
            while let Some(change) = changes.next_if(|next| !matches!(next, Ok((due, _)) if *due > time.or(first_time)))
            {
                sink(change?.1)?;
            }
            let files = self.files.query_map(params![id, message, occurrence], attachment)?.collect::<Result<_>>()?;
            let key_of = |other: Option<String>| other.map(|other| ids.key(id, &other, 0));
            let content = Message {
                key: ids.key(id, &message, occurrence),
                text: row.get(5)?,
                reply_to: key_of(row.get(6)?),
                thread: key_of(row.get(8)?),
                files,
                is_deleted: row.get(7)?,
            };
            sink(ids.event(row, Action::Message(content))?)?;
            self.reactions.query_map([id, &message], |row| ids.reaction(id, row))?.try_for_each(|item| sink(item?))?;
        }
        changes.try_for_each(|change| sink(change?.1))
    }
}

impl Namespace<'_> {
    fn user(self, row: &Row<'_>) -> Result<Item> {
        let (line, id, name, password_hash, nickname, external_id) = row.try_into()?;
        let (has_name, is_disabled) = (row.get("has_name")?, row.get("is_disabled")?);
        let identity = row.get::<_, Option<String>>("issuer")?.zip(row.get::<_, Option<String>>("subject")?);
        Ok(Item::User(User {
            line,
            id: self.qualify(id),
            name,
            has_name,
            password_hash,
            nickname,
            external_id,
            identity,
            is_disabled,
        }))
    }

    fn contact(self, row: &Row<'_>) -> Result<Item> {
        let (line, user, peer, is_block) = row.try_into()?;
        Ok(Item::Contact(Contact { line, user: self.qualify(user), peer: self.qualify(peer), is_block }))
    }

    fn conversation(self, row: &Row<'_>, limits: &Limits) -> Result<Conversation> {
        let id = |column: &str| row.get(column).map(|id| self.qualify(id));
        let shape = if row.get("is_direct")? {
            Shape::Direct(id("low")?, id("high")?)
        } else {
            let title = Some(row.get::<_, String>("name")?).filter(|title| check_title(title, limits).is_ok());
            let times: [Option<u64>; 3] = [row.get("created")?, row.get("first_message")?, row.get("first_change")?];
            let created = TimeMs(times.into_iter().flatten().min().unwrap_or_else(now_ms));
            Shape::Group { title: title.unwrap_or_else(|| FALLBACK_TITLE.into()), owner: id("owner")?, created }
        };
        Ok(Conversation {
            line: row.get("line")?,
            id: id("id")?,
            shape,
            lists_members: row.get("lists_members")?,
            roster: None,
            has_ids: row.get("has_ids")?,
        })
    }

    fn membership_change(self, row: &Row<'_>) -> Result<Item> {
        let join =
            Action::Join { is_admin: row.get("is_admin")?, until: row.get::<_, Option<u64>>("until")?.map(TimeMs) };
        self.event(row, if row.get("is_leave")? { Action::Leave } else { join })
    }

    fn reaction(self, conversation: &str, row: &Row<'_>) -> Result<Item> {
        let to = self.key(conversation, &row.get::<_, String>("message")?, 0);
        self.event(row, Action::React { to, reaction: row.get("reaction")? })
    }

    fn read(self, conversation: &str, row: &Row<'_>) -> Result<Item> {
        let upto = match (row.get::<_, Option<String>>("message")?, row.get("time")?) {
            (Some(message), _) => ReadUpto::Message(self.key(conversation, &message, 0)),
            (None, Some(time)) => ReadUpto::Time(TimeMs(time)),
            (None, None) => ReadUpto::End,
        };
        self.event(row, Action::Read(upto))
    }

    /// Builds an event from a row that begins with its line, user and time.
    fn event(self, row: &Row<'_>, action: Action) -> Result<Item> {
        let (line, user, time): (_, _, Option<u64>) = row.try_into()?;
        Ok(Item::Event(Event { line, user: self.qualify(user), time: time.map(TimeMs), action }))
    }

    fn key(self, conversation: &str, message: &str, occurrence: u64) -> MessageKey {
        message_key(&self.qualify(conversation.to_owned()), message, occurrence)
    }

    /// Prefixes an id with the namespace and a line break, which no id in the input has. All systems share [`NOBODY`].
    fn qualify(self, id: String) -> String {
        match self.0 {
            Some(name) if id != NOBODY => format!("{name}\n{id}"),
            _ => id,
        }
    }
}

fn attachment(row: &Row<'_>) -> Result<Attachment> {
    let (path, name, mime) = row.try_into()?;
    Ok(Attachment { path: OsString::from_vec(path).into(), name, mime })
}
