//! Encoding of the pages of a thread's replies.

use bytes::BytesMut;
use logstore::id::{LogIndex, SeqId, TimeMs, UserId};

use super::StateRow;
use crate::codec::{Fields, Malformed, Sink};
use crate::row::{ThreadReply, ThreadRow};

const REPLY_BYTES: usize = 5 * size_of::<u64>();

impl StateRow for ThreadRow {
    fn put(&self, out: &mut BytesMut) {
        out.list(&self.page_ends, |out, end| out.u64(end.0));
        out.list(&self.replies, |out, ThreadReply { seq, sender, index, time, sent_at }| {
            [seq.0, sender.0, index.0, time.0, sent_at.0].into_iter().for_each(|number| out.u64(number));
        });
    }

    fn read(f: &mut Fields<'_>) -> Result<ThreadRow, Malformed> {
        let page_ends = f.list(size_of::<u64>(), |f| f.counter().map(SeqId))?;
        let row = ThreadRow { page_ends, replies: f.list(REPLY_BYTES, read_reply)? };
        if row.is_sound() { Ok(row) } else { f.expected("at most one page of replies, in ascending order") }
    }
}

fn read_reply(f: &mut Fields<'_>) -> Result<ThreadReply, Malformed> {
    Ok(ThreadReply {
        seq: SeqId(f.counter()?),
        sender: UserId(f.u64()?),
        index: LogIndex(f.u64()?),
        time: TimeMs(f.u64()?),
        sent_at: TimeMs(f.u64()?),
    })
}
