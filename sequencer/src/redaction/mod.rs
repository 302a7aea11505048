//! Removes copies of an erased user's text, such as quotes, from other users' records and state rows. Requires version
//! 2 of the stored formats (format level 2).
//!
//! ```text
//!   search       the leader reads the segment files once and finds every copy          `search`
//!   log          one `Redact` command per copy clears state rows and records the copy  `state/account/redaction.rs`
//!   merges       every replica rewrites the segments that hold the recorded copies     `rules`, `body`
//! ```
//!
//! From format level 11, the same commands remove a moderator's texts, and the edits and reactions of removed messages.
//! From level 12, a quote is stored without text, so the search finds quotes only in older data.
//!
//! Invariants: only the replicated log decides what a compaction drops, so the search for copies need not be
//! deterministic. Redacting a record (removing copied text from it) gives the same result in any order and any number
//! of times. A replica that skips a planned compaction therefore still ends up with the same segments. A redacted
//! record keeps its header and its body hash. `docs/operations/erasure.md` lists every place where copies can occur.

mod body;
mod protobuf;
mod rules;
pub(crate) mod scan;
pub(crate) mod search;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::UserId;

use crate::state::ErasedRow;

pub(crate) use body::body_without_copied_text;
pub use body::without_quoted_text;
pub(crate) use rules::{RedactionRules, redacted_records};
pub(crate) use scan::any_record_with_body;
pub(crate) use search::search;

/// Each user's most recently requested erasure.
pub type Erased = BTreeMap<UserId, ErasedRow>;

/// Returns the users whose messages the content of a merged forward holds, at any depth, in ascending order.
#[doc(hidden)]
pub fn forwarded_authors(content: &[u8]) -> Vec<UserId> {
    let copies = body::find_copied_texts(RecordKind::MERGED, UserId(0), content);
    BTreeSet::from_iter(copies.into_iter().map(|copy| copy.author)).into_iter().collect()
}

/// Returns a record's body with all text copied from erased users removed: quotes, forwarded messages and texts of
/// group edits. Returns `None` if there is no such text. Readers use this until the segments have been rewritten.
pub fn strip_erased_users_text(
    kind: RecordKind,
    sender: UserId,
    body: &[u8],
    is_erased: impl Fn(UserId) -> bool,
) -> Option<Bytes> {
    let copies = body::find_copied_texts(kind, sender, body).into_iter().filter(|copy| is_erased(copy.author));
    copies.fold(None, |left: Option<Bytes>, copy| {
        body_without_copied_text(kind, left.as_deref().unwrap_or(body), copy.part).or(left)
    })
}
