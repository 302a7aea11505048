//! Counts of the messages that a shard has trimmed (removed from the start of a conversation's history).

use logstore::id::TimeMs;

/// Counts of the messages that were trimmed (removed from the start of their conversations) on a shard, by log time.
/// The retention job uses the counts to enforce its daily limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Trimmed {
    /// The last day on which old messages were trimmed (removed), as a number of days since the Unix epoch.
    pub day: u64,
    /// The number of messages trimmed (removed) on the day given by the `day` field. Only message kinds that can count
    /// as unread are included.
    pub on_day: u64,
    /// The total number of messages ever trimmed, including only the kinds that count towards unread totals.
    pub ever: u64,
}

/// The length of a day in milliseconds, as measured by the timestamps in the shard's log.
const DAY_MS: u64 = 24 * 3600 * 1000;

impl Trimmed {
    /// The number of countable messages (those that count as unread) trimmed on the day of `now`.
    pub fn today(&self, now: TimeMs) -> u64 {
        if self.day == now.0 / DAY_MS { self.on_day } else { 0 }
    }

    pub(crate) fn add_to_trimmed_message_counts(&mut self, now: TimeMs, messages: u64) {
        *self = Trimmed {
            day: now.0 / DAY_MS,
            on_day: self.today(now) + messages,
            ever: self.ever.saturating_add(messages),
        };
    }
}
