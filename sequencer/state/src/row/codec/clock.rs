//! Encoding of a shard's clock history, which ends the shard's row from format level 7 on.

use bytes::BytesMut;
use logstore::id::TimeMs;

use super::StateRow;
use crate::codec::{Fields, Malformed, Sink};
use crate::row::shard::clock::{Behind, ClockHistory, Jump, Rewind};

impl StateRow for ClockHistory {
    fn put(&self, out: &mut BytesMut) {
        out.option(self.began.as_ref(), |out, began| out.u64(began.0));
        out.list(&self.jumps, put_jump);
        out.option(self.largest.as_ref(), put_jump);
        out.option(self.behind.as_ref(), |out, behind| {
            out.u64(behind.reading.0);
            out.u64(behind.for_ms);
        });
        out.list(&self.rewinds, |out, rewind| {
            [rewind.first, rewind.last, rewind.to].into_iter().for_each(|time| out.u64(time.0));
        });
    }

    fn read(f: &mut Fields<'_>) -> Result<ClockHistory, Malformed> {
        let history = ClockHistory {
            began: f.option(|f| f.u64().map(TimeMs))?,
            jumps: f.list(24, read_jump)?,
            largest: f.option(read_jump)?,
            behind: f.option(|f| Ok(Behind { reading: TimeMs(f.u64()?), for_ms: f.u64()? }))?,
            rewinds: f.list(24, read_rewind)?,
        };
        let fits = history.jumps.len().max(history.rewinds.len()) <= ClockHistory::STEPS_MAX;
        if fits { Ok(history) } else { f.expected("a list of clock steps within the limit") }
    }
}

fn put_jump(out: &mut BytesMut, jump: &Jump) {
    [jump.ms, jump.to.0, jump.wait_ms].into_iter().for_each(|number| out.u64(number));
}

fn read_jump(f: &mut Fields<'_>) -> Result<Jump, Malformed> {
    Ok(Jump { ms: f.u64()?, to: TimeMs(f.u64()?), wait_ms: f.u64()? })
}

fn read_rewind(f: &mut Fields<'_>) -> Result<Rewind, Malformed> {
    Ok(Rewind { first: TimeMs(f.u64()?), last: TimeMs(f.u64()?), to: TimeMs(f.u64()?) })
}
