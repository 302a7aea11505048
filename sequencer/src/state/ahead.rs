//! The rows of an entry's sends come from memory while earlier sends are applied.
//!
//! ```text
//!   64 sends together    hashes ──▶ tags of the tables, layer by layer ──▶ where each row is ──▶ its page
//!   send n is applied    send n + 4: all lines of its rows    send n + 2: the lines after its id's, if that is full
//! ```
//!
//! What always holds: nothing here changes state or decides an outcome.

use logstore::id::ConversationName;

use super::ShardState;
use super::send::message_key;
use crate::codec::SendView;
use crate::store::Sought;

/// Sends whose rows are looked for together: enough to wait for many pages at once, too few for the processor to forget them again.
const TOGETHER: usize = 64;
/// Sends from asking for a row to reading it: as long as it takes to come.
const AHEAD: usize = 4;

/// What a send looks up.
pub(super) struct SendKeys {
    /// The hash of its id.
    pub id: u64,
    pub conversation: Sought,
    /// The sender's row, where it is asked: a 1:1's own row says who may send.
    pub member: Option<Sought>,
}

/// The sends of an entry.
pub(super) struct Ahead<I> {
    later: I,
    /// Those whose rows were looked for last.
    located: Vec<SendKeys>,
    /// So many of them are applied.
    applied: usize,
}

impl<'a, I: Iterator<Item = SendView<'a>>> Ahead<I> {
    pub fn new(sends: I, count: usize) -> Ahead<I> {
        Ahead { later: sends, located: Vec::with_capacity(count.min(TOGETHER)), applied: 0 }
    }

    /// Of the send that is applied now. Called once for each.
    pub fn next(&mut self, state: &ShardState) -> &SendKeys {
        if self.applied == self.located.len() {
            self.locate(state);
        }
        let now = self.applied;
        self.applied += 1;
        if let Some(send) = self.located.get(now + AHEAD) {
            send.ask(state);
        }
        if let Some(send) = self.located.get(now + AHEAD / 2) {
            state.dedup.ask_further(send.id);
        }
        &self.located[now]
    }

    /// A loop for each step: the shorter the way from one wait to the next, the more of them pass together.
    fn locate(&mut self, state: &ShardState) {
        let sends = &mut self.located;
        sends.clear();
        sends.extend(self.later.by_ref().take(TOGETHER).map(|send| SendKeys::of(&send, state)));
        sends.iter().for_each(|send| state.dedup.ask(send.id));
        state.members.locate(sends, |send| send.member.as_mut());
        state.conversations.locate(sends, |send| Some(&mut send.conversation));
        sends.iter().flat_map(|send| &send.member).for_each(Sought::ask_for_page);
        sends.iter().for_each(|send| send.conversation.ask_for_page());
        sends.iter().take(AHEAD).for_each(|send| send.ask(state));
        self.applied = 0;
    }
}

impl SendKeys {
    fn of(send: &SendView<'_>, state: &ShardState) -> SendKeys {
        let key = message_key(send);
        let is_group = matches!(key.conversation.name(), Some(ConversationName::Group(_)));
        SendKeys {
            id: state.dedup.hash(&key),
            conversation: Sought::new(state.conversations.hash(&key.conversation)),
            member: is_group.then(|| Sought::new(state.members.hash(&(key.conversation, key.sender)))),
        }
    }

    fn ask(&self, state: &ShardState) {
        state.dedup.ask(self.id);
        self.conversation.ask();
        self.member.iter().for_each(Sought::ask);
    }
}
