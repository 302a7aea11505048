//! A group's application-defined data, as its settings store it.
//!
//! Invariants: the data names its author, because data that is set at creation has no record by which an erasure could
//! find it. Empty data has no author, and adds nothing to the state digest.

use std::hash::{Hash, Hasher};

use logstore::id::UserId;
use skein_model::FIXED_LIMITS;

use crate::row::GroupSettings;

/// A group's application-defined data.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupExtra {
    text: String,
    author: UserId,
}

impl GroupExtra {
    /// The data `text`, written by `author`.
    pub fn new(text: String, author: UserId) -> GroupExtra {
        if text.is_empty() { GroupExtra::default() } else { GroupExtra { text, author } }
    }

    /// The data. Empty if there is none.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The user who wrote the data, or `None` if there is no data.
    pub fn author(&self) -> Option<UserId> {
        (!self.text.is_empty()).then_some(self.author)
    }
}

impl Hash for GroupExtra {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if let Some(author) = self.author() {
            (&self.text, author).hash(hasher);
        }
    }
}

impl GroupSettings {
    /// Maximum size of a group's application-defined data. Every change to the group's settings copies it.
    #[doc(hidden)]
    pub const EXTRA_BYTES_MAX: usize = FIXED_LIMITS.group_extra_bytes;
}
