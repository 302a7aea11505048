//! The requests that the user sends to the server. Each runs in its own task, and fails at once while offline.
//!
//! A request does not directly change the messages on the screen. Its results arrive as session events, which update
//! the local store.

use std::time::Duration;

use gateway::client::{Connection, NewMarks, Record};
use logstore::id::{ClientMsgId, ConversationId};
use skein_client::store::{Client, StoreError};

use crate::cli::user::record::UserNameCache;
use crate::cli::user::target::resolve_user_ids;
use crate::common::exit::Failure;

/// The number of records that one request for older history reads.
const HISTORY_PAGE_RECORDS: u32 = 100;
/// Delay before retrying a failed request for older history. Without it, the next screen redraw would repeat the
/// request at once.
const HISTORY_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of members that `/members` lists.
const LISTED_MEMBERS_MAX: u32 = 200;

/// A request from the chat screen that can be made only while connected to the server.
#[derive(Debug, PartialEq)]
pub enum Request {
    /// Open the 1:1 with the user of this name.
    OpenDirect(String),
    /// Create a group with this name.
    CreateGroup(String),
    /// Add the users with these account names to a group.
    Invite(ConversationId, Vec<String>),
    ListMembers(ConversationId),
    Leave(ConversationId),
    SetMarks(ConversationId, NewMarks),
    /// Replace a message's text.
    Edit(Box<Record>, String),
    /// Add a reaction to a message, or remove it if the user has already added it.
    ToggleReaction(Box<Record>, String),
    Recall(Box<Record>),
}

/// The action that the chat screen takes after a request has succeeded.
pub enum PostRequestAction {
    Done,
    Notice(String),
    Open(ConversationId),
    Page { title: String, lines: Vec<String> },
}

impl Request {
    /// Makes the request.
    pub async fn run(self, client: Client) -> Result<PostRequestAction, Failure> {
        let connection = client.connection()?;
        let id = client.store().clock()?.id();
        match self {
            Request::OpenDirect(name) => {
                return Ok(PostRequestAction::Open(client.open_direct(&name).await.map_err(to_failure)?.conversation));
            }
            Request::CreateGroup(name) => {
                return Ok(PostRequestAction::Open(connection.create_group(&name, &[], id).await?.conversation));
            }
            Request::Invite(group, names) => return invite_to_group(&connection, group, &names, id).await,
            Request::ListMembers(group) => return list_members(&connection, group).await,
            Request::Leave(group) => {
                connection.leave_group(group, id).await?;
            }
            Request::SetMarks(conversation, marks) => connection.set_conversation(conversation, marks).await?,
            Request::Edit(record, text) => {
                connection.edit((record.conversation, record.seq_id), id, text.into(), record.extras.clone()).await?;
            }
            Request::ToggleReaction(record, reaction) => {
                let remove = record.changes.reactions.iter().any(|count| count.is_own && count.text == reaction);
                connection.react((record.conversation, record.seq_id), id, &reaction, remove).await?;
            }
            Request::Recall(record) => {
                connection.recall(record.conversation, record.seq_id, id).await?;
            }
        }
        Ok(PostRequestAction::Done)
    }
}

/// Fetches the page of history just before a conversation's oldest locally stored message, and saves it in the local
/// store.
pub async fn load_older(client: Client, conversation: ConversationId) -> Result<PostRequestAction, Failure> {
    match client.load_older(conversation, HISTORY_PAGE_RECORDS).await {
        Ok(_) => Ok(PostRequestAction::Done),
        Err(error) => {
            tokio::time::sleep(HISTORY_RETRY_DELAY).await;
            Err(to_failure(error))
        }
    }
}

/// Converts an error from the client of the local message store to a command failure. An error that came from the
/// server gets the same advice and exit code as in other commands.
pub fn to_failure(error: StoreError) -> Failure {
    match error {
        StoreError::Client(error) => error.into(),
        error => error.into(),
    }
}

async fn invite_to_group(
    connection: &Connection,
    group: ConversationId,
    names: &[String],
    id: ClientMsgId,
) -> Result<PostRequestAction, Failure> {
    let users = resolve_user_ids(connection, names).await?;
    let added = connection.add_members(group, &users, id).await?.changed.len();
    Ok(PostRequestAction::Notice(format!("added {added} of {} users", users.len())))
}

async fn list_members(connection: &Connection, group: ConversationId) -> Result<PostRequestAction, Failure> {
    let mut page = connection.list_members(group, 0, None, LISTED_MEMBERS_MAX).await?;
    let mut names = UserNameCache::default();
    names.fetch_ids(connection, page.members.iter().map(|member| member.user).collect()).await?;
    page.members.sort_by_cached_key(|member| (member.role, names.of(member.user)));
    let lines = page.members.iter().map(|member| match member.role {
        1 => format!("{} (owner)", names.of(member.user)),
        2 => format!("{} (admin)", names.of(member.user)),
        _ => names.of(member.user),
    });
    let title = format!("Members: {} of {}", page.members.len(), page.member_count);
    Ok(PostRequestAction::Page { title, lines: lines.collect() })
}
