//! The handler of `message.search`.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use fanout::service::{SearchHit, SearchRequest};
use logstore::id::{TimeMs, UserId};

use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::handlers::conversation::missing_slots;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto, record};

pub(crate) async fn search(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::SearchMessages { query, conversation, sender, since_ms, until_ms, limit, after } = parse(body)?;
    let request = SearchRequest {
        query,
        conversation: (!conversation.is_empty()).then(|| convert::conversation_id(&conversation)).transpose()?,
        sender: (sender != 0).then_some(UserId(sender)),
        since: TimeMs(since_ms),
        until: (until_ms != 0).then_some(TimeMs(until_ms)),
        limit: limit as usize,
        after: after.into(),
    };
    let page = core.services().search.page(caller.user, &request).await?;
    let (mut out, mut matches) = (BytesMut::new(), Vec::new());
    for SearchHit { record: message, changes, thread, ranges, .. } in &page.items {
        record::put_from_history(&mut out, &message.head, &message.body, changes.as_ref(), thread.as_ref());
        matches.push(proto::SearchMatch { ranges: to_wire(&ranges.content), preview_ranges: to_wire(&ranges.preview) });
    }
    out.unsplit(encode(&proto::SearchReply {
        records: Vec::new(),
        matches,
        next_after: page.next_after.unwrap_or_default().into(),
        missing_slots: missing_slots(core.sequencer.shard_table(), &page.missing),
    }));
    Ok(out)
}

fn to_wire(ranges: &[Range<usize>]) -> Vec<proto::TextRange> {
    ranges.iter().map(|bytes| proto::TextRange { start: bytes.start as u32, end: bytes.end as u32 }).collect()
}
