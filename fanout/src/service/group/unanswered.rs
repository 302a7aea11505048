//! What of groups waits for a user's answer: invitations, and requests to join that he decides about.
//!
//! What always holds: signals only say where to look; whether something still waits is for the groups to say, whatever was read.

use std::collections::BTreeSet;

use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::Record;
use sequencer::state::{Look, News, Role, SignalBody};

use super::Groups;
use crate::service::HistoryQuery;
use crate::service::message::as_sent;
use crate::{Code, Fault};

/// Pages of history that are looked through, of 500 records unless the table says otherwise. What a user changes of his own contacts is among
/// them: these hold a change of each of 5,000 friends twice.
const PAGES_MAX: usize = 20;

/// How much waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unanswered {
    /// Groups that the user is invited to.
    pub invitations: u32,
    /// Requests of others to join a group that he owns or administers.
    pub requests: u32,
}

/// A group, and who is invited to it or asks to join.
type Joiner = (ConversationId, UserId);

impl Groups {
    /// How much waits of what a user was told by his newest signals.
    pub async fn unanswered(&self, user: UserId) -> Result<Unanswered, Fault> {
        let told = self.told(user).await?;
        let waiting = self.core.those_at(told, |(group, _)| *group, |state, joiner| waits(state, user, joiner)).await?;
        let invitations = waiting.iter().filter(|(_, joiner)| *joiner == user).count();
        Ok(Unanswered { invitations: invitations as u32, requests: (waiting.len() - invitations) as u32 })
    }

    /// Of whom a user was told, each once.
    async fn told(&self, user: UserId) -> Result<BTreeSet<Joiner>, Fault> {
        let (conversation, limit) = (ConversationId::system(user), usize::MAX);
        let (mut told, mut from) = (BTreeSet::new(), SeqId(0));
        for _ in 0..PAGES_MAX {
            let query = HistoryQuery { conversation, from, to: SeqId(0), limit, newest_first: true };
            let page = match as_sent(&self.core, user, query).await {
                Err(fault) if fault.code == Code::NoSuchConversation => break,
                page => page?,
            };
            told.extend(page.records.iter().filter_map(|record| joiner(user, record)));
            let Some(next) = page.next_from else { break };
            from = next;
        }
        Ok(told)
    }
}

fn joiner(user: UserId, record: &Record) -> Option<Joiner> {
    let signal = SignalBody::decode(&record.body)?;
    let joiner = match signal.news {
        News::InvitedToGroup => user,
        News::AskedToJoin => signal.from,
        _ => return None,
    };
    Some((ConversationId::from_bytes(signal.content[..].try_into().ok()?), joiner))
}

/// Whether it is for `user` to answer: his own invitation, or somebody's request where he decides.
fn waits(state: &Look<'_>, user: UserId, (group, joiner): Joiner) -> bool {
    let settings = state.conversation(group).and_then(|row| row.settings.as_deref());
    let Some(pending) = settings.and_then(|settings| settings.pending(joiner)) else { return false };
    let decides = || state.member(group, user).is_some_and(|row| row.is_active() && row.role != Role::Member);
    if joiner == user { pending.is_invited() } else { !pending.is_invited() && decides() }
}
