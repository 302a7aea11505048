//! A shard's Bloom filter of its encrypted conversations, with which the leader keeps plaintext out of the log without
//! reading the row of every message's conversation.
//!
//! Invariants: every encrypted conversation of the shard is in the filter, and none is ever removed. Only replicas have
//! the filter: an excerpt leaves it out.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use logstore::id::ConversationId;

use crate::codec::{Field, Fields, Malformed, Sink};

const WORDS: usize = (1 << u16::BITS) / u64::BITS as usize;

/// The conversations of one shard that may be encrypted. Each sets one of 65,536 bits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EncryptedFilter(Option<Arc<[u64; WORDS]>>);

impl EncryptedFilter {
    /// Whether no conversation has been added.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// `false` proves that the conversation is not encrypted.
    #[inline]
    pub fn may_contain(&self, conversation: ConversationId) -> bool {
        self.has(bit_of(conversation))
    }

    /// Adds a conversation.
    pub fn insert(&mut self, conversation: ConversationId) {
        self.set(bit_of(conversation));
    }

    /// Adds the conversations of another shard.
    pub fn merge(&mut self, other: &EncryptedFilter) {
        other.bits().for_each(|bit| self.set(bit));
    }

    #[inline]
    fn has(&self, bit: u16) -> bool {
        self.0.as_ref().is_some_and(|words| words[usize::from(bit / 64)] >> (bit % 64) & 1 == 1)
    }

    /// Copies the words only if they are shared and change.
    fn set(&mut self, bit: u16) {
        if !self.has(bit) {
            Arc::make_mut(self.0.get_or_insert_with(|| Arc::new([0; WORDS])))[usize::from(bit / 64)] |= 1 << (bit % 64);
        }
    }

    fn bits(&self) -> impl Iterator<Item = u16> {
        let words = self.0.iter().flat_map(|words| (0..=u16::MAX).step_by(64).zip(words.iter()));
        let bits_of =
            |(first, &word): (u16, &u64)| (0..64).filter(move |at| word >> at & 1 == 1).map(move |at| first + at);
        words.filter(|(_, word)| **word != 0).flat_map(bits_of)
    }
}

/// This function is part of the stored format. It is independent of the bucket, whose high bits all of a shard's
/// conversations share.
#[inline]
fn bit_of(ConversationId(id): ConversationId) -> u16 {
    const ODD: u64 = 0xd6e8_feb8_6659_fd93;
    ((((id >> 64) as u64).wrapping_mul(ODD).rotate_left(32) ^ id as u64).wrapping_mul(ODD) >> 48) as u16
}

/// An empty filter adds nothing to the hash, so that earlier releases compute the same state digest.
impl Hash for EncryptedFilter {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.bits().for_each(|bit| bit.hash(hasher));
    }
}

/// An empty filter is never stored.
impl Field for EncryptedFilter {
    fn write_to(&self, out: &mut impl Sink) {
        out.field(&Vec::from_iter(self.bits()));
    }

    fn read_from(f: &mut Fields<'_>) -> Result<EncryptedFilter, Malformed> {
        let mut filter = EncryptedFilter::default();
        let bits: Vec<u16> = f.field()?;
        if bits.is_empty() || !bits.is_sorted_by(|one, next| one < next) {
            return f.expected("the bits of a filter in ascending order");
        }
        bits.into_iter().for_each(|bit| filter.set(bit));
        Ok(filter)
    }
}
