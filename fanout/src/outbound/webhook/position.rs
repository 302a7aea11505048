//! Log positions from which a webhook can be replayed.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use futures::FutureExt;
use logstore::id::{LogIndex, ShardId, TimeMs};
use prost::Message;
use sequencer::{Sequencer, Shard};

use crate::RequestError;
use crate::query::{self, Answer, Query, QueryKind};

/// The log position from which a webhook's events are sent again (replayed).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The position of an event that was delivered earlier: its shard and log index. Several events may share a
    /// position. Only this shard is replayed, or its descendants if it has been split. They keep its log indexes.
    At(ShardId, LogIndex),
    /// A point in time. The replay starts at the last segment boundary before that time, so it also includes some older
    /// events.
    Since(TimeMs),
}

impl Position {
    /// Returns the shards that are replayed, each with the log index after which its replay starts.
    pub(super) async fn replay_starts(
        self,
        sequencer: &Arc<Sequencer>,
    ) -> Result<Vec<(ShardId, LogIndex)>, RequestError> {
        match self {
            Position::At(shard, index) => {
                let table = sequencer.shard_table();
                let shards = if table.is_retired(shard) { table.live_descendants(shard) } else { vec![shard] };
                Ok(shards.into_iter().map(|shard| (shard, LogIndex(index.0.saturating_sub(1)))).collect())
            }
            Position::Since(time) => {
                let starts = query::ask_all(sequencer, FindReplayStart { since: time.0 }).await?;
                Ok(starts.into_iter().map(|(shard, index)| (shard, LogIndex(index))).collect())
            }
        }
    }
}

/// Finds the log index of a shard's last segment boundary before a point in time.
#[derive(Clone, Message)]
pub(super) struct FindReplayStart {
    #[prost(uint64, tag = "1")]
    since: u64,
}

impl Query for FindReplayStart {
    const KIND: QueryKind = QueryKind::ReplayStart;
    type Context = Sequencer;
    type Reply = u64;

    fn answer<'a>(self, _: &'a Arc<Sequencer>, shard: &'a Shard) -> Answer<'a, u64> {
        let index = shard.read(|_, records| {
            let segments = records.sealed().segments().iter().map(|segment| segment.info());
            let before = segments.take_while(|info| info.log_time < TimeMs(self.since)).last();
            before.map_or(0, |info| info.span.upto.0)
        });
        std::future::ready(Ok(index)).boxed()
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Position::At(shard, index) => write!(f, "{}-{}", shard.0, index.0),
            Position::Since(time) => write!(f, "since {}", time.0),
        }
    }
}

impl FromStr for Position {
    type Err = &'static str;

    /// Parses the `SHARD-ENTRY` position that a delivered webhook event contains.
    fn from_str(text: &str) -> Result<Position, &'static str> {
        let parts = text.split_once('-').and_then(|(shard, index)| Some((shard.parse().ok()?, index.parse().ok()?)));
        let (shard, index) = parts.ok_or("position: expected SHARD-ENTRY, as given in an event")?;
        Ok(Position::At(ShardId(shard), LogIndex(index)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_parsed_as_events_print_it() {
        let position = Position::At(ShardId(3), LogIndex(1 << 40));
        assert_eq!(position.to_string().parse(), Ok(position));
        for text in ["", "3", "3-", "-3", "3-x", "70000-1"] {
            assert!(text.parse::<Position>().is_err(), "{text}");
        }
    }
}
