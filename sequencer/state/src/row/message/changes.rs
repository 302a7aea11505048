//! Rows that hold messages' edit and reaction state.
//!
//! ```text
//!   ChangesRow    (conversation, seq / 32)                 32 adjacent messages: a page of history reads two or three rows
//!   ReactorsRow   (conversation, seq, user hashed to 32)   users who reacted to one message: about 3,000 per row of 100,000
//! ```
//!
//! Invariants: lists are sorted and bounded. A reaction's count equals the number of users whose reaction bit set
//! includes it. A message without edits or reactions is not stored in any of these rows.

use logstore::id::{ClientMsgId, ConversationId, LogIndex, SeqId, UserId};
use skein_model::FIXED_LIMITS;

use super::requests::shorten_request_id;

/// The edit and reaction state of one page of messages with consecutive seq_ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ChangesRow {
    /// The messages of this page that have edits or reactions, in ascending seq_id order.
    pub messages: Vec<Changed>,
}

/// The edit and reaction state of one message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Changed {
    /// The message's seq_id.
    pub seq: SeqId,
    /// The seq_ids of the edit records that gave the message new content, in ascending order.
    pub edits: Vec<SeqId>,
    /// The message's reactions and their counts. An element whose count has dropped to 0 is reused for the next new
    /// reaction.
    pub reactions: Vec<Reaction>,
    /// Whether the message's reaction counts have changed since a reaction record last published them.
    pub is_untold: bool,
    /// The index of the log entry that recalled the message. It is set only if the message had edits or reactions when
    /// it was recalled, and is 0 otherwise.
    pub recalled_at: LogIndex,
}

/// A reaction and its count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Reaction {
    /// The reaction itself: an emoji or a short word.
    pub text: String,
    /// The number of users who have this reaction.
    pub count: u32,
}

/// Some of the users who reacted to a message. The users are spread over several such rows by the hash of their id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ReactorsRow {
    /// The reacting users, in ascending order of user id.
    pub reactors: Vec<Reactor>,
}

/// One user's reactions to a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Reactor {
    /// The user.
    pub user: UserId,
    /// The user's reactions as a bit set: bit n stands for element n of the message's reaction list. 0 means that the
    /// user has no reaction left.
    pub reactions: u32,
    /// Shortened request ids, used to recognize retries. They belong to the user's latest reaction changes that
    /// appended no record, newest first. Unused elements are 0. From format level 11, none is added.
    pub recent: [u64; 3],
}

impl ChangesRow {
    /// The number of consecutive messages whose edit and reaction state is stored in one row.
    pub const MESSAGES: u64 = 32;

    /// The page number of the state row that stores a message's edits and reactions.
    pub fn page_of(seq: SeqId) -> u64 {
        seq.0 / Self::MESSAGES
    }

    /// A message's edit and reaction state.
    pub fn get(&self, seq: SeqId) -> Option<&Changed> {
        self.messages.binary_search_by_key(&seq, |changed| changed.seq).ok().map(|at| &self.messages[at])
    }

    /// A mutable reference to a message's edit and reaction state, which is created if absent.
    pub(crate) fn entry(&mut self, seq: SeqId) -> &mut Changed {
        let found = self.messages.binary_search_by_key(&seq, |changed| changed.seq);
        let at = found.unwrap_or_else(|place| {
            self.messages.insert(place, Changed { seq, ..Changed::default() });
            place
        });
        &mut self.messages[at]
    }

    /// Whether the row is valid, meaning that the state machine could have produced it.
    pub fn is_sound(&self) -> bool {
        let ascends = self.messages.windows(2).all(|pair| pair[0].seq < pair[1].seq);
        let is_page = |pair: &[Changed]| Self::page_of(pair[0].seq) == Self::page_of(pair[1].seq);
        ascends && self.messages.windows(2).all(is_page) && self.messages.iter().all(Changed::is_sound)
    }
}

impl Changed {
    /// Maximum edits of one message. A user who needs more can send another message.
    pub const EDITS_MAX: usize = FIXED_LIMITS.message_edits;
    /// Maximum number of distinct reactions to one message. More than this would clutter the display.
    pub const REACTIONS_MAX: usize = FIXED_LIMITS.message_reactions;

    /// The index of this reaction in `reactions`, if at least one user has it.
    pub fn place_of(&self, text: &str) -> Option<usize> {
        self.reactions.iter().position(|reaction| reaction.count > 0 && reaction.text == text)
    }

    /// The indexes in `reactions` of all equivalent Unicode spellings of a reaction, as a bit set like
    /// [`Reactor::reactions`]. There can be more than one only for reactions that were added before the cluster reached
    /// storage format level 3.
    pub fn slots_of(&self, text: &str) -> u32 {
        let slots = self.reactions.iter().enumerate();
        let same = slots.filter(|(_, reaction)| reaction.count > 0 && reaction.is_same_as(text));
        same.fold(0, |bits, (place, _)| bits | 1 << place)
    }

    /// The reactions with a nonzero count.
    pub fn counts(&self) -> impl Iterator<Item = &Reaction> {
        self.reactions.iter().filter(|reaction| reaction.count > 0)
    }

    /// Returns a free index in `reactions` for a new kind of reaction, or `None` if the message already has the maximum
    /// number of different reactions.
    pub(crate) fn free_reaction_index(&self) -> Option<usize> {
        let unused = self.reactions.iter().position(|reaction| reaction.count == 0);
        unused.or((self.reactions.len() < Self::REACTIONS_MAX).then_some(self.reactions.len()))
    }

    /// Increments or decrements a reaction's count.
    pub(crate) fn count(&mut self, place: usize, text: &str, is_added: bool) {
        if place == self.reactions.len() {
            self.reactions.push(Reaction::default());
        }
        let reaction = &mut self.reactions[place];
        if reaction.count == 0 {
            text.clone_into(&mut reaction.text);
        }
        reaction.count = if is_added { reaction.count + 1 } else { reaction.count.saturating_sub(1) };
    }

    /// Whether the value is valid, that is, whether the state machine could have produced it.
    pub fn is_sound(&self) -> bool {
        let edits = self.edits.windows(2).all(|pair| pair[0] < pair[1]);
        let after = self.edits.first().is_none_or(|first| self.seq < *first);
        edits && after && self.edits.len() <= Self::EDITS_MAX && self.reactions.len() <= Self::REACTIONS_MAX
    }
}

impl Reaction {
    /// Whether `text` is the same reaction as this one, ignoring differences in presentation such as variation
    /// selectors. Both texts are in Unicode NFC.
    ///
    /// From storage format level 3 on, the replicated state machine uses this comparison, so all replicas must get the
    /// same result. Its rule is therefore implemented here and must never change.
    pub fn is_same_as(&self, text: &str) -> bool {
        self.text.chars().filter_map(normalize_reaction_char).eq(text.chars().filter_map(normalize_reaction_char))
    }
}

/// Normalizes a character for comparing reactions: drops variation selectors and direction marks, and maps full-width
/// ASCII to ASCII. Joiners and skin tones make different emoji, so they are kept.
fn normalize_reaction_char(c: char) -> Option<char> {
    match c {
        '\u{fe00}'..='\u{fe0f}' | '\u{e0100}'..='\u{e01ef}' | '\u{200e}' | '\u{200f}' | '\u{61c}' => None,
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(c) - 0xfee0),
        _ => Some(c),
    }
}

impl ReactorsRow {
    /// The number of rows across which one message's reacting users are partitioned.
    pub const PARTS: u8 = 32;

    /// Returns which of a message's reaction rows stores this user's reactions. The row is chosen by a hash of the user
    /// id.
    pub fn part_of(user: UserId) -> u8 {
        (xxhash_rust::xxh3::xxh3_64(&user.0.to_le_bytes()) % u64::from(Self::PARTS)) as u8
    }

    /// A user's reactions.
    pub fn get(&self, user: UserId) -> Option<&Reactor> {
        self.reactors.binary_search_by_key(&user, |reactor| reactor.user).ok().map(|at| &self.reactors[at])
    }

    /// Stores a user's reactions. Removes the user from the row if they have no reactions and no recent request ids to
    /// remember.
    pub(crate) fn put(&mut self, reactor: Reactor) {
        let is_needed = reactor.reactions != 0 || reactor.recent != [0; 3];
        match self.reactors.binary_search_by_key(&reactor.user, |known| known.user) {
            Ok(at) if is_needed => self.reactors[at] = reactor,
            Ok(at) => drop(self.reactors.remove(at)),
            Err(place) if is_needed => self.reactors.insert(place, reactor),
            Err(_) => {}
        }
    }
}

impl Reactor {
    /// Whether this user has added the reaction that is at index `place` in the message's reaction list.
    pub fn has(&self, place: usize) -> bool {
        self.reactions & 1 << place != 0
    }

    /// Whether `request` is the id of one of the user's recent reaction changes. If so, the request is a retry.
    pub(crate) fn is_recent_request(&self, request: ClientMsgId) -> bool {
        self.recent.contains(&shorten_request_id(request))
    }

    pub(crate) fn remember_request(&mut self, request: ClientMsgId) {
        self.recent = [shorten_request_id(request), self.recent[0], self.recent[1]];
    }
}

/// The key of the row that holds this user's reactions to a message.
pub(crate) fn user_reactions_row_key(
    conversation: ConversationId,
    seq: SeqId,
    user: UserId,
) -> (ConversationId, SeqId, u8) {
    (conversation, seq, ReactorsRow::part_of(user))
}
