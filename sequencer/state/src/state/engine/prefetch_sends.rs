//! CPU cache prefetching: while one send command of a log entry is applied, prefetches the rows that the following
//! sends need.
//!
//! ```text
//!   64 sends together    hashes ──▶ tags of the tables, layer by layer ──▶ where each row is ──▶ its page
//!   send n is applied    send n + 4: all lines of its rows    send n + 2: the lines after its id's, if that is full
//! ```
//!
//! Invariant: nothing here changes state or affects an outcome.

use logstore::id::ConversationName;

use crate::command::batch::SendView;
use crate::state::ShardState;
use crate::state::message::send::message_key;
use crate::table::PrefetchTarget;

/// The number of send commands whose rows are located in memory in one batch, for prefetching. It is large enough that
/// many TLB misses overlap, but small enough that the results are still in the CPU's caches when they are used.
const SENDS_PER_BATCH: usize = 64;
/// How many send commands ahead the rows are prefetched into the CPU cache. The distance is chosen to hide the memory
/// latency.
const PREFETCH_DISTANCE: usize = 4;

/// The lookup keys of the state that applying one send command reads.
pub(in crate::state) struct SendKeys {
    /// The hash of the message id, used to look up whether the send is a retry.
    pub id: u64,
    pub conversation: PrefetchTarget,
    /// The sender's member row, needed only in groups. For a 1:1, the conversation row stores who may send.
    pub member: Option<PrefetchTarget>,
}

/// Tracks the CPU cache prefetching for the send commands of one log entry.
pub(in crate::state) struct SendPrefetcher<I> {
    later: I,
    /// The current batch of send commands, whose row addresses have been looked up.
    located: Vec<SendKeys>,
    /// The number of sends in the current batch that have been applied.
    applied: usize,
}

impl<'a, I: Iterator<Item = SendView<'a>>> SendPrefetcher<I> {
    pub fn new(sends: I, count: usize) -> SendPrefetcher<I> {
        SendPrefetcher { later: sends, located: Vec::with_capacity(count.min(SENDS_PER_BATCH)), applied: 0 }
    }

    /// Returns the lookup keys of the send command being applied, and prefetches the data of later sends into the CPU
    /// cache. Call it once per send.
    pub fn next(&mut self, state: &ShardState) -> &SendKeys {
        if self.applied == self.located.len() {
            self.locate_rows_for_next_sends(state);
        }
        let now = self.applied;
        self.applied += 1;
        if let Some(send) = self.located.get(now + PREFETCH_DISTANCE) {
            send.prefetch(state);
        }
        if let Some(send) = self.located.get(now + PREFETCH_DISTANCE / 2) {
            state.dedup.prefetch_further(send.id);
        }
        &self.located[now]
    }

    /// Looks up the row addresses for the next batch of sends. Each table has its own short loop, because the CPU can
    /// overlap more cache misses when there is little work between them.
    fn locate_rows_for_next_sends(&mut self, state: &ShardState) {
        let sends = &mut self.located;
        sends.clear();
        sends.extend(self.later.by_ref().take(SENDS_PER_BATCH).map(|send| SendKeys::for_send(&send, state)));
        sends.iter().for_each(|send| state.dedup.prefetch(send.id));
        if !state.tables.members.fits_in_cpu_cache() {
            state.tables.members.locate(sends, |send| send.member.as_mut());
            sends.iter().flat_map(|send| &send.member).for_each(PrefetchTarget::prefetch_page);
        }
        if !state.tables.conversations.fits_in_cpu_cache() {
            state.tables.conversations.locate(sends, |send| Some(&mut send.conversation));
            sends.iter().for_each(|send| send.conversation.prefetch_page());
        }
        sends.iter().take(PREFETCH_DISTANCE).for_each(|send| send.prefetch(state));
        self.applied = 0;
    }
}

impl SendKeys {
    fn for_send(send: &SendView<'_>, state: &ShardState) -> SendKeys {
        let key = message_key(send);
        let is_group = matches!(key.conversation.name(), Some(ConversationName::Group(_)));
        SendKeys {
            id: state.dedup.hash(&key),
            conversation: PrefetchTarget::new(state.tables.conversations.hash(&key.conversation)),
            member: is_group.then(|| PrefetchTarget::new(state.tables.members.hash(&(key.conversation, key.sender)))),
        }
    }

    fn prefetch(&self, state: &ShardState) {
        state.dedup.prefetch(self.id);
        self.conversation.prefetch();
        self.member.iter().for_each(PrefetchTarget::prefetch);
    }
}
