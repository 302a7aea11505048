//! Selects the conversation that a command acts on: a 1:1 or a group.

use anyhow::anyhow;
use bytes::Bytes;
use clap::Args;
use fanout::service::{NameMatch, is_same_name};
use gateway::client::{Connection, Conversation, User};
use logstore::id::{ConversationId, ConversationName, UserId};

use super::identity::Authenticated;
use crate::common::exit::Failure;
use crate::common::ids::parse_id;

/// Number of conversations fetched per request.
const CONVERSATIONS_PER_PAGE: u32 = 200;
/// Maximum number of pages of the conversation list that are searched when looking up a group by name.
const PAGES_MAX: usize = 500;

/// Command-line options that select one conversation.
#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = false)]
pub struct Target {
    /// The 1:1 with this user
    #[arg(long, value_name = "NAME")]
    pub with: Option<String>,
    /// The group's id (32 hex digits), or its name if that is unique among your groups
    #[arg(long, value_name = "ID")]
    pub group: Option<String>,
}

/// Command-line options that select one conversation, or all conversations if none is given.
#[derive(Args, Clone, Debug)]
#[group(required = false, multiple = false)]
pub struct OptionalTarget {
    /// Only the 1:1 with this user
    #[arg(long, value_name = "NAME")]
    pub with: Option<String>,
    /// Only the group with this id or name
    #[arg(long, value_name = "ID")]
    pub group: Option<String>,
}

impl Target {
    /// Returns the id of the selected conversation. If it is a 1:1 conversation that does not exist yet, it is not
    /// created.
    pub async fn find(&self, signed: &Authenticated) -> Result<ConversationId, Failure> {
        match (&self.with, &self.group) {
            (Some(name), _) => Ok(direct_conversation_with(signed, name).await?),
            (_, Some(group)) => find_group(&signed.connection, group).await,
            _ => Err(Failure::Usage("specify a conversation: --with NAME or --group ID".into())),
        }
    }

    /// Returns the conversation's id, opening a 1:1 if it is new.
    pub async fn open(&self, signed: &Authenticated) -> Result<ConversationId, Failure> {
        match &self.with {
            Some(name) => Ok(signed.connection.open_direct_named(name).await?.conversation),
            None => self.find(signed).await,
        }
    }

    /// Like `open`, but fails if the conversation is encrypted.
    pub(super) async fn open_plain(&self, signed: &Authenticated) -> Result<ConversationId, Failure> {
        let conversation = self.open(signed).await?;
        refuse_if_encrypted(&signed.connection, conversation).await.map(|()| conversation)
    }
}

/// Fails for an encrypted conversation, before the server has seen any text for it.
pub(super) async fn refuse_if_encrypted(connection: &Connection, conversation: ConversationId) -> Result<(), Failure> {
    let why = "not_allowed: the conversation is end-to-end encrypted, and the command line has no keys; use the web client \
               or an app";
    connection.ask_if_takes_plaintext(conversation).await.map_err(|_| Failure::Refused(anyhow!(why)))
}

impl OptionalTarget {
    /// Returns the selected conversation, or `None` if the options name none.
    pub fn one(&self) -> Option<Target> {
        let named = self.with.is_some() || self.group.is_some();
        named.then(|| Target { with: self.with.clone(), group: self.group.clone() })
    }
}

/// Looks up accounts by name, in the given order.
pub async fn users(connection: &Connection, names: &[String]) -> Result<Vec<User>, Failure> {
    let mut found = Vec::with_capacity(names.len());
    for some in names.chunks(256) {
        let users = connection.find_users(some, &[]).await?;
        if users.len() < some.len() {
            let missing = some.iter().find(|name| !users.iter().any(|user| is_same_name(&user.name, name)));
            return Err(no_such_user(missing.unwrap_or(&some[0])));
        }
        found.extend(users);
    }
    Ok(found)
}

/// Looks up user ids by name.
pub async fn resolve_user_ids(connection: &Connection, names: &[String]) -> Result<Vec<UserId>, Failure> {
    Ok(users(connection, names).await?.into_iter().map(|user| user.id).collect())
}

/// Looks up one user id by name.
pub async fn look_up_user_id(connection: &Connection, name: String) -> Result<UserId, Failure> {
    Ok(resolve_user_ids(connection, &[name]).await?[0])
}

/// Finds a group by its id, or by its name if that is unique among the user's conversations. Letter case and Unicode
/// encoding are ignored, unless they are needed to distinguish two groups.
pub async fn find_group(connection: &Connection, group: &str) -> Result<ConversationId, Failure> {
    if let Some(id) = parse_id(group) {
        return Ok(id);
    }
    let mut found = Vec::new();
    let mut after = Bytes::new();
    for _ in 0..PAGES_MAX {
        let page = connection.list_conversations(CONVERSATIONS_PER_PAGE, after, true).await?;
        let matching = |row: Conversation| Some((NameMatch::of(&row.title, group)?, row.conversation));
        let groups = page.conversations.into_iter().filter(|row| row.active && row.peer == UserId(0));
        found.extend(groups.filter_map(matching));
        if page.next_after.is_empty() {
            break;
        }
        after = page.next_after;
    }
    let closest = found.iter().map(|(how, _)| *how).min();
    found.retain(|(how, _)| Some(*how) == closest);
    match found[..] {
        [(_, id)] => Ok(id),
        [] => Err(Failure::Refused(anyhow!(
            "no_such_conversation: you are in no group named {group:?}; `skein conversations` lists yours"
        ))),
        _ => Err(Failure::Usage(format!(
            "you are in {} groups named {group:?}; specify the group's id instead",
            found.len()
        ))),
    }
}

/// Returns the name of the conversation's kind: "direct", "group" or "system".
pub fn kind(conversation: ConversationId) -> &'static str {
    match conversation.name() {
        Some(ConversationName::Direct(..)) => "direct",
        Some(ConversationName::Group(_)) => "group",
        Some(ConversationName::System(_)) => "system",
        None => "unknown",
    }
}

async fn direct_conversation_with(signed: &Authenticated, name: &str) -> Result<ConversationId, Failure> {
    let found = users(&signed.connection, &[name.to_owned()]).await?;
    let peer = found.first().ok_or_else(|| no_such_user(name))?.id;
    if peer.0 >= ConversationId::ID_LIMIT {
        return Err(Failure::Failed(anyhow!("the server returned the invalid user id {peer}")));
    }
    Ok(ConversationId::direct(signed.welcome.user.id, peer))
}

fn no_such_user(name: &str) -> Failure {
    Failure::Refused(anyhow!("no_such_user: there is no account named {name:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_conversation_ids_are_parsed() {
        let id = ConversationId::group(7);
        assert_eq!(parse_id(&id.to_string()), Some(id));
        assert_eq!(parse_id("00000000000000000000000000000005"), None);
        assert_eq!(parse_id("welcome"), None);
        assert_eq!(parse_id(&format!("+{}", &id.to_string()[1..])), None);
    }
}
