//! Stores scripted conversations on a node, through the client protocol.
//!
//! Invariant: seeding is idempotent. It reads what the node has and adds only the rest, so it can be interrupted at any
//! point. Fixed message ids would not do, because the server remembers an id only for a limited time.

use std::collections::HashMap;
use std::io::Cursor;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use gateway::client::{
    Connection, ConversationId, Error, Greeting, HistoryQuery, MediaAbout, MediaId, MessageClock, Options, Outgoing,
    RecordKind, RoomSet, SeqId, Transfers, User, UserId, Watching, sha256_of,
};

use super::script::{Message, Script};
use crate::common::admin::AdminArgs;
use crate::common::exit::{Failure, Outcome};
use crate::common::output::GlobalOptions;
use crate::load::accounts::{self, Account};

/// A drawing of geese over a lake, made for Skein.
const PICTURE: &[u8] = include_bytes!("../../../sample/geese.png");
/// Maximum number of attempts at one conversation, while the node refuses requests temporarily.
const ATTEMPTS_MAX: u32 = 20;
/// Minimum delay between those attempts.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Conversations or records to request at once.
const PAGE_ITEMS: u32 = 100;

/// Adds whatever is missing of the scripts, and returns whether all are complete.
///
/// A refusal is only a warning: on a used node, a member may have left the group or blocked another member.
pub async fn seed(scripts: &[Script], admin: &AdminArgs, globals: &GlobalOptions) -> Result<bool, Failure> {
    let mut is_complete = true;
    for script in scripts {
        match seed_with_retries(script, admin, globals).await {
            Err(Failure::Refused(error)) => {
                eprintln!("demo: warning: cannot complete the conversation \"{}\": {error:#}", script.title());
                is_complete = false;
            }
            outcome => outcome?,
        }
    }
    Ok(is_complete)
}

/// Returns the id of the scripts' room, if the node has it and it is still open to anyone.
pub async fn find_room(
    scripts: &[Script],
    admin: &AdminArgs,
    globals: &GlobalOptions,
) -> Result<Option<ConversationId>, Failure> {
    let Some(script) = scripts.iter().find(|script| script.is_room) else { return Ok(None) };
    let (server, accounts) = accounts::prepare(admin, globals, &script.members[..1]).await?;
    let owner = Member::connect(&server.name, &accounts[0]).await?;
    let Some(group) = owner.find_group(&script.title()).await? else { return Ok(None) };
    Ok(owner.is_open_to_anyone(group).await?.then_some(group))
}

async fn seed_with_retries(script: &Script, admin: &AdminArgs, globals: &GlobalOptions) -> Outcome {
    let (server, accounts) = accounts::prepare(admin, globals, &script.members).await?;
    let mut attempts = 1;
    while let Err(error) = seed_conversation(script, &server.name, &accounts).await {
        match error.downcast_ref() {
            Some(Error::Refused(refusal)) if refusal.is_of_the_moment() && attempts < ATTEMPTS_MAX => {
                attempts += 1;
                tokio::time::sleep(refusal.retry_after.max(RETRY_DELAY)).await;
            }
            _ => return Err(error.into()),
        }
    }
    Ok(())
}

async fn seed_conversation(script: &Script, server: &str, accounts: &[Account]) -> anyhow::Result<()> {
    let members =
        futures::future::try_join_all(accounts.iter().map(|account| Member::connect(server, account))).await?;
    let others: Vec<UserId> = members[1..].iter().map(|member| member.user.id).collect();
    let conversation = match &script.group {
        Some(name) => members[0].find_or_create_group(name, &others).await?,
        None => members[0].connection.open_direct(others[0]).await?.conversation,
    };
    if script.is_room && !members[0].is_open_to_anyone(conversation).await? {
        let room = RoomSet::new(Some(Watching::Anyone), Some(true));
        members[0].connection.set_room(conversation, room, members[0].clock.id()).await?;
    }
    let mut missing = Vec::new();
    for message in &script.messages {
        let sender = script.members.iter().position(|name| *name == message.sender);
        missing.push((&members[sender.with_context(|| format!("{} is not a member", message.sender))?], message));
    }
    let mut positions = HashMap::new();
    let mut head = members[0].discard_stored(conversation, &mut missing, &mut positions).await?;
    for (sender, message) in missing {
        // A sender reads before replying, so only what follows their last message stays unread.
        sender.connection.read(&[(conversation, head)]).await?;
        let root = message.thread.as_deref().and_then(|text| positions.get(text).copied());
        head = sender.send(conversation, message, root.unwrap_or_default()).await?;
        positions.insert(&message.text, head);
        // Apps draw their "new messages" line at the read position, which must not be above the user's own message.
        sender.connection.read(&[(conversation, head)]).await?;
    }
    Ok(())
}

/// A signed-in member of a conversation.
struct Member {
    connection: Connection,
    user: User,
    clock: MessageClock,
}

impl Member {
    async fn connect(server: &str, account: &Account) -> Result<Member, Error> {
        let (connection, _) = Connection::connect(server, Options::default()).await?;
        let greeting = Greeting { token: account.token.clone(), device: "demo".into(), ..Greeting::default() };
        let welcome = connection.hello(greeting).await?;
        Ok(Member { connection, user: welcome.user, clock: welcome.clock })
    }

    async fn find_or_create_group(&self, name: &str, others: &[UserId]) -> anyhow::Result<ConversationId> {
        match self.find_group(name).await? {
            Some(group) => Ok(group),
            None => Ok(self.connection.create_group(name, others, self.clock.id()).await?.conversation),
        }
    }

    async fn is_open_to_anyone(&self, group: ConversationId) -> Result<bool, Error> {
        Ok(self.connection.group_with_room(group).await?.1.watching == Some(Watching::Anyone))
    }

    async fn find_group(&self, name: &str) -> anyhow::Result<Option<ConversationId>> {
        let mut after = Bytes::new();
        loop {
            let page = self.connection.list_conversations(PAGE_ITEMS, after, true).await?;
            if let Some(group) = page.conversations.iter().find(|group| group.title == name) {
                return Ok(Some(group.conversation));
            }
            anyhow::ensure!(page.missing_slots.is_empty(), "the node cannot read shards {:?}", page.missing_slots);
            if page.next_after.is_empty() {
                return Ok(None);
            }
            after = page.next_after;
        }
    }

    /// Removes the entries of `messages` that the conversation already has, and notes their seq_ids in `positions`.
    /// Returns its newest seq_id.
    async fn discard_stored<'a>(
        &self,
        conversation: ConversationId,
        messages: &mut Vec<(&Member, &'a Message)>,
        positions: &mut HashMap<&'a str, SeqId>,
    ) -> Result<SeqId, Error> {
        let mut query =
            HistoryQuery { conversation, from: SeqId(1), to: SeqId(0), limit: PAGE_ITEMS, newest_first: false };
        loop {
            let page = self.connection.history(query).await?;
            for record in
                page.records.iter().filter(|record| [RecordKind::TEXT, RecordKind::IMAGE].contains(&record.kind))
            {
                let stored = messages
                    .iter()
                    .position(|(sender, message)| record.sender == sender.user.id && record.content == message.text);
                if let Some(index) = stored {
                    positions.insert(&messages.remove(index).1.text, record.seq_id);
                }
            }
            let Some(next) = page.next_from else { return Ok(page.head) };
            query.from = next;
        }
    }

    async fn send(&self, conversation: ConversationId, message: &Message, root: SeqId) -> anyhow::Result<SeqId> {
        let mut outgoing = Outgoing::text(conversation, &message.text, self.clock);
        if message.has_picture {
            outgoing.kind = RecordKind::IMAGE;
            outgoing.extras.preview = message.text.clone();
            outgoing.extras.media.push(self.upload_picture(conversation).await?.0);
        }
        let outcome = self.connection.send_in_thread(1, &outgoing, root).await?;
        Ok(outcome.map_err(Error::Refused)?.seq_id)
    }

    async fn upload_picture(&self, conversation: ConversationId) -> anyhow::Result<MediaId> {
        let (size, hash) = sha256_of(PICTURE).await?;
        let about = MediaAbout { conversation, size, hash, mime: "image/png".into(), name: "geese.png".into() };
        let upload = self.connection.create_media(&about, self.clock.id()).await?;
        Transfers::new(None).map_err(anyhow::Error::msg)?.upload(&upload.request, Cursor::new(PICTURE)).await?;
        Ok(upload.media)
    }
}
