//! The page sizes of paginated responses, and the encoding of a page of history records.

use bytes::BytesMut;
use fanout::service::{HistoryPage, ThreadPage};
use prost::encoding::{encode_key, encode_varint};
use sequencer::Record;

use crate::wire::body::encode;
use crate::wire::{convert, proto, record};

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
/// The key of `HistoryReply.root`, which is as long as that of `HistoryReply.records`.
const ROOT_TAG: u8 = 4 << 3 | 2;

/// Encodes as many records of a history page as fit in a frame, and the seq_id of the first record left out.
pub(super) fn encode_page(page: &HistoryPage) -> BytesMut {
    let (mut out, mut next_from) = (BytesMut::new(), page.next_from);
    for stored in &page.records {
        if out.len() >= PAGE_BYTES {
            next_from = Some(stored.head.seq);
            break;
        }
        put_record(&mut out, page, stored);
    }
    for (number, value) in [(2, page.head.0), (3, next_from.map_or(0, |seq| seq.0))] {
        if value != 0 {
            encode_key(number, prost::encoding::WireType::Varint, &mut out);
            encode_varint(value, &mut out);
        }
    }
    out
}

/// Encodes a page of a thread.
pub(super) fn encode_thread_page(ThreadPage { root, replies, summary }: &ThreadPage) -> BytesMut {
    let mut out = encode_page(replies);
    if let Some(stored) = root.records.first() {
        let start = out.len();
        put_record(&mut out, root, stored);
        out[start] = ROOT_TAG;
    }
    out.unsplit(encode(&proto::HistoryReply { thread: Some(convert::thread_summary(summary)), ..Default::default() }));
    out
}

pub(super) fn put_record(out: &mut BytesMut, page: &HistoryPage, Record { head, body }: &Record) {
    record::put_from_history(out, head, body, page.changes.get(&head.seq), page.threads.get(&head.seq));
}
