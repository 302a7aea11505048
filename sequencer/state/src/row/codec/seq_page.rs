//! Encoding of the pages of recalled and hidden records, and of their ranges.

use bytes::BytesMut;
use logstore::id::{LogIndex, SeqId};

use super::StateRow;
use crate::codec::{Fields, Malformed, Sink};
use crate::row::{PagedSeqs, SeqPage};

impl StateRow for SeqPage {
    fn put(&self, out: &mut BytesMut) {
        out.u64(self.since.0);
        out.list(&self.offsets, |out, offset| out.u16(*offset));
    }

    fn read(f: &mut Fields<'_>) -> Result<SeqPage, Malformed> {
        let (since, offsets) = (LogIndex(f.u64()?), f.list(size_of::<u16>(), |f| f.u16())?);
        let fits = offsets.last().is_none_or(|last| u64::from(*last) < SeqPage::SEQS);
        if fits && offsets.is_sorted_by(|one, next| one < next) {
            Ok(SeqPage { since, offsets })
        } else {
            f.expected("offsets within one page of seq_ids, in ascending order")
        }
    }
}

pub(super) fn put_paged_seqs(out: &mut impl Sink, set: PagedSeqs) {
    [set.first.0, set.last.0, set.since.0].into_iter().for_each(|number| out.u64(number));
}

pub(super) fn read_paged_seqs(f: &mut Fields<'_>) -> Result<PagedSeqs, Malformed> {
    let set = PagedSeqs { first: SeqId(f.u64()?), last: SeqId(f.u64()?), since: LogIndex(f.u64()?) };
    if set.is_sound() { Ok(set) } else { f.expected("a range of seq_ids that have pages") }
}
