//! Encoding of a group's settings for watchers, and of a watcher's row.

use bytes::BytesMut;
use logstore::id::{SeqId, TimeMs};

use super::StateRow;
use crate::codec::{Fields, Malformed, Sink};
use crate::row::{OpenPeriod, Room, WatcherRow};

pub(super) fn put_room(out: &mut BytesMut, room: &Room) {
    put_periods(out, [room.users, room.guests]);
    out.bool(room.watchers_post);
}

pub(super) fn read_room(f: &mut Fields<'_>) -> Result<Room, Malformed> {
    let [users, guests] = read_periods(f)?;
    let room = Room { users, guests, watchers_post: f.bool()?, earlier: [None; 2] };
    if room == Room::default() { f.expected("a room with a setting") } else { Ok(room) }
}

pub(super) fn read_earlier_periods(f: &mut Fields<'_>) -> Result<[Option<OpenPeriod>; 2], Malformed> {
    let periods = read_periods(f)?;
    if periods == [None; 2] { f.expected("an earlier period of a room") } else { Ok(periods) }
}

pub(super) fn put_periods(out: &mut BytesMut, periods: [Option<OpenPeriod>; 2]) {
    periods.iter().for_each(|period| out.option(period.as_ref(), put_period));
}

fn read_periods(f: &mut Fields<'_>) -> Result<[Option<OpenPeriod>; 2], Malformed> {
    Ok([f.option(read_period)?, f.option(read_period)?])
}

fn put_period(out: &mut BytesMut, period: &OpenPeriod) {
    out.u64(period.first.0);
    out.option(period.closed.as_ref(), |out, (last, time)| [last.0, time.0].into_iter().for_each(|n| out.u64(n)));
}

fn read_period(f: &mut Fields<'_>) -> Result<OpenPeriod, Malformed> {
    let first = SeqId(f.counter()?);
    Ok(OpenPeriod { first, closed: f.option(|f| Ok((SeqId(f.counter()?), TimeMs(f.u64()?))))? })
}

impl StateRow for WatcherRow {
    fn put(&self, out: &mut BytesMut) {
        out.u64(self.wrote_at.0);
    }

    fn read(f: &mut Fields<'_>) -> Result<WatcherRow, Malformed> {
        Ok(WatcherRow { wrote_at: TimeMs(f.u64()?) })
    }
}
