//! Scans a range of a segment file for records whose bodies have not been removed.

use logstore::id::{ConversationId, SeqId};
use logstore::segment::{PageEnd, PageRequest, SealedRecord, Segment};

use crate::Result;

/// How many bytes of record bodies a scan reads at a time.
const PAGE_BYTES: usize = 256 << 10;

/// Whether any record in a conversation's seq_id range still has its body and matches the predicate `of`.
pub(crate) fn any_record_with_body(
    segment: &Segment,
    conversation: ConversationId,
    (first, last): (SeqId, SeqId),
    of: &dyn Fn(&SealedRecord) -> bool,
) -> Result<bool> {
    let mut next = first;
    while next <= last {
        let request = PageRequest {
            conversation,
            first: next,
            last,
            from: PageEnd::Oldest,
            records_max: u64::MAX,
            bytes_max: PAGE_BYTES,
        };
        let page = segment.page(&request)?;
        if page.records.iter().any(|record| record.body.kept().is_some() && of(record)) {
            return Ok(true);
        }
        match page.complete {
            Some((_, upto)) if upto < last => next = upto.next(),
            _ => return Ok(false),
        }
    }
    Ok(false)
}
