//! The row with the positions of a shard's log followers: the consumers of its log, namely push notifications and
//! webhooks.

use std::collections::BTreeMap;

use logstore::id::LogIndex;

/// The position of a log follower (push notifications or a webhook) in the shard's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Follower {
    /// The last log entry that this log consumer (push notifications or a webhook) has processed.
    pub upto: LogIndex,
    /// The index of the log entry that created this log consumer or last moved its position back.
    pub begun: LogIndex,
}

/// All log followers (consumers of the shard's log, such as webhooks), by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Followers(pub BTreeMap<String, Follower>);

impl Followers {
    /// The maximum number of log followers (consumers of a shard's log): enough for push notifications and the maximum
    /// number of webhooks.
    pub const MAX: usize = 64;
    /// Maximum length of a log consumer's name, in bytes.
    pub const NAME_BYTES_MAX: usize = 128;

    /// Whether the number of log followers (consumers such as webhooks) and the lengths of their names are within the
    /// limits.
    pub(crate) fn is_sound(&self) -> bool {
        let fits = |name: &String| !name.is_empty() && name.len() <= Followers::NAME_BYTES_MAX;
        self.0.len() <= Followers::MAX && self.0.keys().all(fits)
    }
}
