//! Encoding of the index of mentions.

use bytes::BytesMut;

use super::StateRow;
use crate::codec::{Fields, Malformed, Sink};
use crate::row::MentionsRow;

impl StateRow for MentionsRow {
    fn put(&self, out: &mut BytesMut) {
        out.list(&self.pages, |out, page| out.u64(*page));
    }

    fn read(f: &mut Fields<'_>) -> Result<MentionsRow, Malformed> {
        let pages = f.list(size_of::<u64>(), |f| f.counter())?;
        let is_sound = pages.len() <= MentionsRow::PAGES_MAX && pages.is_sorted_by(|one, next| one < next);
        if is_sound { Ok(MentionsRow { pages }) } else { f.expected("at most 64 pages, in ascending order") }
    }
}
