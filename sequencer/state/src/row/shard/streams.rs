//! A shard's list of streamed messages that may still be open. It exists from format level 10 on.
//!
//! Invariants: a message is listed before it is sent, and until its stream has ended, so every leader of the shard can
//! end the streams that were abandoned. The list holds no text. It is sorted and has no duplicates.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use skein_model::FIXED_LIMITS;

use crate::Refusal;
use crate::codec::{Field, Fields, Malformed, Sink};
use crate::row::MessageName;

/// The streamed messages of one shard that may still be open.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenStreams(Arc<Vec<MessageName>>);

impl OpenStreams {
    /// The number of streams at which a shard refuses new ones. They then occupy 40 KiB of its metadata row.
    pub const MAX: usize = FIXED_LIMITS.shard_streams;
    /// The number of those streams that one sender may have.
    pub const PER_WRITER_MAX: usize = FIXED_LIMITS.writer_streams;

    /// Returns the listed messages.
    pub fn list(&self) -> &[MessageName] {
        &self.0
    }

    /// Whether a message is listed.
    pub fn contains(&self, message: MessageName) -> bool {
        self.0.binary_search(&message).is_ok()
    }

    pub(crate) fn insert(&mut self, message: MessageName) -> Result<(), Refusal> {
        let Err(position) = self.0.binary_search(&message) else { return Ok(()) };
        let of_writer = self.0.iter().filter(|open| open.sender == message.sender).count();
        if self.0.len() >= OpenStreams::MAX || of_writer >= OpenStreams::PER_WRITER_MAX {
            return Err(Refusal::LimitReached);
        }
        Arc::make_mut(&mut self.0).insert(position, message);
        Ok(())
    }

    pub(crate) fn remove(&mut self, message: MessageName) {
        if let Ok(position) = self.0.binary_search(&message) {
            Arc::make_mut(&mut self.0).remove(position);
        }
    }
}

/// Applies no limit, because a shard that replaces several others inherits all their streams.
impl FromIterator<MessageName> for OpenStreams {
    fn from_iter<I: IntoIterator<Item = MessageName>>(messages: I) -> OpenStreams {
        let mut list = Vec::from_iter(messages);
        list.sort_unstable();
        list.dedup();
        OpenStreams(Arc::new(list))
    }
}

/// An empty list adds nothing to the hash, so that earlier releases compute the same state digest.
impl Hash for OpenStreams {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.iter().for_each(|message| message.hash(hasher));
    }
}

impl Field for OpenStreams {
    fn write_to(&self, out: &mut impl Sink) {
        out.list(self.list(), |out, message| out.field(message));
    }

    fn read_from(f: &mut Fields<'_>) -> Result<OpenStreams, Malformed> {
        let list: Vec<MessageName> = f.list(40, |f| f.field())?;
        if !list.is_sorted_by(|one, next| one < next) {
            return f.expected("a list of streams in ascending order");
        }
        Ok(OpenStreams(Arc::new(list)))
    }
}
