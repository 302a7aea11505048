//! `skein conversations`: lists the user's conversations, newest first.

use std::collections::BTreeSet;

use bytes::Bytes;
use clap::Args as ClapArgs;
use gateway::client::{Conversation, Record};
use serde::Serialize;

use super::expire::lifetime;
use super::identity::Identity;
use super::record::{RecordRow, UserNameCache};
use super::target;
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::time::log_time;

/// Number of conversations fetched per request.
const CONVERSATIONS_PER_PAGE: u32 = 200;

/// Arguments of `skein conversations`.
#[derive(ClapArgs, Debug)]
#[command(after_help = "Examples:\n  skein conversations\n  skein conversations --all --limit 1000 -o json")]
pub struct Args {
    /// Include conversations that you have left or hidden
    #[arg(long)]
    all: bool,
    /// Maximum number of conversations to list [default: all]
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

#[derive(Serialize)]
struct ConversationRow {
    conversation: String,
    kind: &'static str,
    name: String,
    unread: u64,
    mentions: u64,
    pinned: bool,
    muted_until: String,
    archived: bool,
    marked_unread: bool,
    hidden: bool,
    head_seq: u64,
    read_seq: u64,
    delivered_seq: u64,
    visible_from: u64,
    members: u32,
    active: bool,
    last_time: String,
    /// Lifetime of disappearing messages.
    #[serde(skip_serializing_if = "String::is_empty")]
    lifetime: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    draft: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    last: Option<RecordRow>,
}

impl Row for ConversationRow {
    const COLUMNS: &'static [&'static str] =
        &["conversation", "kind", "name", "unread", "head", "members", "last at", "last"];

    fn cells(&self) -> Vec<String> {
        let last = match (&self.draft, &self.last) {
            (draft, _) if !draft.is_empty() => truncate_for_column(&format!("draft: {draft}")),
            (_, Some(last)) => truncate_for_column(&last.display_text()),
            _ => String::new(),
        };
        let name = if self.active { self.name.clone() } else { format!("{} (left)", self.name) };
        vec![
            self.conversation.clone(),
            self.kind.into(),
            name,
            self.unread.to_string(),
            self.head_seq.to_string(),
            self.members.to_string(),
            self.last_time.clone(),
            last,
        ]
    }
}

/// Runs `skein conversations`.
pub async fn run(args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let identity = Identity::of(globals)?;
    let signed = identity.connect().await?;
    let mut left = args.limit.unwrap_or(usize::MAX);
    let mut after = Bytes::new();
    let mut rows = Vec::new();
    let (mut names, mut missing) = (UserNameCache::default(), BTreeSet::new());
    while left > 0 {
        let limit = left.min(CONVERSATIONS_PER_PAGE as usize) as u32;
        let listed = signed.connection.list_conversations(limit, after, args.all).await?;
        let page = listed.conversations;
        missing.extend(listed.missing_slots);
        left -= page.len().min(left);
        let last: Vec<Record> = page.iter().filter_map(|row| row.last.clone()).collect();
        names.fetch_for_records(&signed.connection, &last).await?;
        names.fetch_ids(&signed.connection, page.iter().map(|row| row.peer).collect()).await?;
        rows.extend(page.iter().map(|row| conversation_row(row, &names)));
        if listed.next_after.is_empty() {
            break;
        }
        after = listed.next_after;
    }
    for shard in missing {
        eprintln!("skein: shard {shard} is unreachable or unreadable: its conversations may be missing or stale");
    }
    printer.list(&rows)
}

fn conversation_row(row: &Conversation, names: &UserNameCache) -> ConversationRow {
    let name = if row.peer.0 == 0 { row.title.clone() } else { names.of(row.peer) };
    ConversationRow {
        conversation: row.conversation.to_string(),
        kind: target::kind(row.conversation),
        name,
        unread: row.unread,
        mentions: row.mentions,
        pinned: row.marks.pinned,
        muted_until: log_time(row.marks.muted_until),
        archived: row.marks.archived,
        marked_unread: row.marks.unread,
        hidden: row.marks.hide(row.head_ordinal),
        head_seq: row.head.0,
        read_seq: row.read.0,
        delivered_seq: row.delivered.0,
        visible_from: row.visible_from.0,
        members: row.member_count,
        active: row.active,
        last_time: log_time(row.last_time),
        lifetime: lifetime(row.lifetime_ms),
        draft: row.draft.clone(),
        last: row.last.as_ref().map(|last| RecordRow::new(last, names)),
    }
}

/// Truncates text so that it fits in its table column.
fn truncate_for_column(words: &str) -> String {
    const COLUMN_CHARS_MAX: usize = 40;
    match words.char_indices().nth(COLUMN_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &words[..end]),
        None => words.to_owned(),
    }
}
