//! Searches one conversation without an index, by reading its history backwards.

use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use skein_model::FIXED_LIMITS;

use super::page::{PageBuilder, SearchHit};
use crate::RequestError;
use crate::search::lookup::HitKey;
use crate::service::message::history;
use crate::service::{HistoryQuery, Page, ServiceContext};

/// Maximum number of records that are read for one page of results.
const SCANNED_RECORDS_MAX: usize = FIXED_LIMITS.search_scanned_records;
/// The number of records in one read of history, which also bounds their size.
const READ_RECORDS: usize = 200;

pub(super) async fn search(
    core: &ServiceContext,
    reader: UserId,
    conversation: ConversationId,
    mut page: PageBuilder,
) -> Result<Page<SearchHit>, RequestError> {
    let mut below = page.filter.after.map_or(SeqId(u64::MAX), |key| key.seq);
    for _ in 0..SCANNED_RECORDS_MAX / READ_RECORDS {
        if below <= SeqId(1) || page.wanted() == 0 {
            break;
        }
        let from = SeqId(below.0 - 1);
        let query = HistoryQuery { conversation, from, to: SeqId(0), limit: READ_RECORDS, newest_first: true };
        let read = history(core, reader, query).await?;
        below = read.next_from.unwrap_or_default().next();
        page.add(vec![read]).await?;
    }
    Ok(page.finish((below > SeqId(1)).then_some(HitKey { time: TimeMs(0), conversation, seq: below })))
}
