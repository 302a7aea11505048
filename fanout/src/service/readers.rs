//! Who has received and read a message: counted over the members' cursors when somebody asks.
//!
//! In 1:1s and small groups everybody is told as cursors move; in large ones that would be a message for each member and message. Who does not
//! let the reader write looks to him as if he had received nothing.

use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::state::{Look, MemberRow};

use super::{Core, is_shown, no_such_conversation, not_member};
use crate::{Code, Fault};

/// Members of a page whose reader does not say how many, and the most there are in one.
const PAGE_DEFAULT: usize = 100;
pub(super) const PAGE_MAX: usize = 1000;
/// Rows of members that are looked at under one lock.
const ROWS_PER_LOOK: usize = 1024;

/// What is asked of a message's readers.
#[derive(Clone, Copy, Debug)]
pub struct ReadersQuery {
    /// Where the message is.
    pub conversation: ConversationId,
    /// Its place.
    pub seq: SeqId,
    /// List those who have not read it, instead of those who have.
    pub without: bool,
    /// List members above this one.
    pub after: UserId,
    /// Members to list; 0: a page.
    pub limit: usize,
}

/// The other members who see a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadersPage {
    /// How many there are.
    pub members: u32,
    /// So many have received it.
    pub delivered: u32,
    /// So many have read it.
    pub read: u32,
    /// Some of them, in order of user id.
    pub listed: Vec<UserId>,
    /// `None`: complete.
    pub next_after: Option<UserId>,
}

/// Counts all of them, and lists some.
pub(super) async fn of_message(core: &Core, reader: UserId, query: ReadersQuery) -> Result<ReadersPage, Fault> {
    let shard = core.shard_of(query.conversation);
    shard.look_fresh(|state, _| check(state, reader, &query)).await??;
    let limit = if query.limit == 0 { PAGE_DEFAULT } else { query.limit.min(PAGE_MAX) };
    let (mut page, mut next) = (ReadersPage::default(), Some(UserId(0)));
    while let Some(after) = next {
        let run = shard.look(|state, _| {
            let run = state.members_after(query.conversation, after, ROWS_PER_LOOK);
            let others = run.users.into_iter().filter(|user| *user != reader);
            let seen = others.filter_map(|user| {
                let cursors = Cursors::at(state.member(query.conversation, user)?, query.seq)?;
                let is_shown = is_shown(state, query.conversation, user);
                Some((user, if is_shown { cursors } else { Cursors::default() }))
            });
            (seen.collect::<Vec<_>>(), run.next_after)
        });
        let (seen, after) = run.await?;
        seen.into_iter().for_each(|(user, cursors)| page.note(user, cursors, &query, limit));
        next = after;
    }
    Ok(page)
}

/// Who sees a message may ask who has read it.
fn check(state: &Look<'_>, reader: UserId, query: &ReadersQuery) -> Result<(), Fault> {
    let member = state.member(query.conversation, reader).ok_or_else(no_such_conversation)?;
    let conversation = state.conversation(query.conversation).ok_or_else(no_such_conversation)?;
    match () {
        () if !member.is_active() => Err(not_member()),
        () if query.seq > conversation.last_seq || !member.sees(query.seq) => {
            Err(Fault::new(Code::BadRange, "no such record"))
        }
        () => Ok(()),
    }
}

/// What a member has done with a message.
#[derive(Clone, Copy, Default)]
struct Cursors {
    has_received: bool,
    has_read: bool,
}

impl Cursors {
    /// `None` for who does not see it.
    fn at(row: &MemberRow, seq: SeqId) -> Option<Cursors> {
        let has_read = row.read >= seq;
        row.sees(seq).then_some(Cursors { has_received: has_read || row.delivered >= seq, has_read })
    }
}

impl ReadersPage {
    fn note(&mut self, user: UserId, cursors: Cursors, query: &ReadersQuery, limit: usize) {
        self.members += 1;
        self.delivered += u32::from(cursors.has_received);
        self.read += u32::from(cursors.has_read);
        if cursors.has_read == query.without || user <= query.after {
            return;
        }
        if self.listed.len() < limit {
            self.listed.push(user);
        } else {
            self.next_after = self.listed.last().copied();
        }
    }
}
