//! The page sizes of paginated responses, and the encoding of a page of history records.

use bytes::BytesMut;
use fanout::service::HistoryPage;
use prost::encoding::{encode_key, encode_varint};

use crate::wire::record;

/// Returns the page size to use: `asked`, or `default` if `asked` is 0. The result never exceeds the limit `most`.
pub(super) fn page_size(asked: u32, default: usize, most: u64) -> usize {
    let wanted = if asked == 0 { default } else { asked as usize };
    wanted.min(most as usize)
}

/// Default number of records per page of history: about a screen.
pub(super) const DEFAULT_HISTORY_PAGE_SIZE: usize = 50;
/// Default number of notifications per page of a user's system log.
pub(super) const DEFAULT_SIGNALS_PAGE_SIZE: usize = 100;

/// Target size of a page. It leaves room in the frame for one more record of the largest size.
const PAGE_BYTES: usize = 512 << 10;

/// Encodes as many records of a history page as fit in a frame, and the seq_id of the first record left out.
pub(super) fn encode_page(page: &HistoryPage) -> BytesMut {
    let (mut out, mut next_from) = (BytesMut::new(), page.next_from);
    for stored in &page.records {
        if out.len() >= PAGE_BYTES {
            next_from = Some(stored.head.seq);
            break;
        }
        match page.changes.get(&stored.head.seq) {
            Some(changes) => record::put_changed(&mut out, &stored.head, &stored.body, changes),
            None => record::put_element(&mut out, &stored.head, &stored.body),
        }
    }
    for (number, value) in [(2, page.head.0), (3, next_from.map_or(0, |seq| seq.0))] {
        if value != 0 {
            encode_key(number, prost::encoding::WireType::Varint, &mut out);
            encode_varint(value, &mut out);
        }
    }
    out
}
