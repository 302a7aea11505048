//! Reports the parts of an export that an import does not keep.

use logstore::id::TimeMs;
use sequencer::state::{Contact, Friendship};

use crate::data::jsonl::verify::VerifiedExportSummary;

/// Prints a warning, unless `count` is 0.
pub fn warn(what: &str, count: usize, consequence: &str) {
    if count > 0 {
        eprintln!("skein: warning: the import leaves out {what} ({count}): {consequence}");
    }
}

/// Reports what the export refers to but does not hold.
pub fn warn_about_missing_parts(verified: &VerifiedExportSummary) {
    let inventory = &verified.inventory;
    if verified.files.is_empty() {
        let consequence = "the input does not describe them, so they cannot be downloaded";
        warn("attached files and uploaded avatars", inventory.attachments + inventory.avatars, consequence);
    }
    let absent = inventory.friendships_by_peer.iter().filter(|(peer, _)| !verified.accounts.contains(&peer.0));
    warn("friendships", absent.map(|(_, count)| count).sum(), "the other user is not in the input");
}

/// Removes a friendship whose other side is not imported. A later import can still add it.
pub fn drop_friendship(contact: &mut Contact) {
    if contact.friendship != Friendship::Nothing {
        (contact.friendship, contact.since, contact.greeting) = (Friendship::Nothing, TimeMs(0), String::new());
    }
}
