//! Generates message ids. They are UUIDv7s based on the server's clock, so a wrong local clock never causes a
//! `clock_skew` error.

use std::time::{SystemTime, UNIX_EPOCH};

use skein_ids::{ClientMsgId, TimeMs};
use uuid::{NoContext, Timestamp, Uuid};

/// A clock that follows the server's time, by keeping the offset between the local clock and the server's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageClock {
    offset_ms: i64,
}

impl MessageClock {
    /// Computes the offset from simultaneous readings of the server's clock and the local one (`local`).
    pub fn new(server: TimeMs, local: SystemTime) -> MessageClock {
        MessageClock { offset_ms: server.0 as i64 - unix_ms(local) as i64 }
    }

    /// Converts the local time `local` to server time.
    pub fn server_time(self, local: SystemTime) -> TimeMs {
        TimeMs(unix_ms(local).saturating_add_signed(self.offset_ms))
    }

    /// Creates an id for a message that is first sent at the time `local` on this device's clock.
    pub fn id_at(self, local: SystemTime) -> ClientMsgId {
        let ms = self.server_time(local).0;
        let time = Timestamp::from_unix(NoContext, ms / 1000, (ms % 1000) as u32 * 1_000_000);
        ClientMsgId(Uuid::new_v7(time).as_u128())
    }

    /// A new id for a message whose first attempt is made now.
    pub fn id(self) -> ClientMsgId {
        self.id_at(SystemTime::now())
    }
}

fn unix_ms(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_id_carries_the_servers_time_regardless_of_the_local_clock() {
        let local = UNIX_EPOCH + Duration::from_secs(1_000_000);
        let clock = MessageClock::new(TimeMs(1_800_000_000_123), local);
        let id = Uuid::from_u128(clock.id_at(local + Duration::from_millis(7)).0);
        assert_eq!(id.get_version_num(), 7);
        let (seconds, nanos) = id.get_timestamp().expect("a v7 id has a time").to_unix();
        assert_eq!(seconds * 1000 + u64::from(nanos) / 1_000_000, 1_800_000_000_130);
        assert_ne!(clock.id_at(local), clock.id_at(local));
    }
}
