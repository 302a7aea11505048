//! Prints a conversation: its state rows and records in segment files, and its messages in the journal.
//!
//! Records are read in seq order, one page at a time.

use logstore::SegmentSet;
use logstore::id::{ConversationId, ConversationName, SegmentOrdinal, SeqId};
use logstore::segment::{PageEnd, PageRequest, shard_dir};
use sequencer::state::Key;

use super::{ShowOptions, state};
use crate::common::exit::Failure;
use crate::common::output::Printer;
use crate::data::log::item::ItemRow;
use crate::data::log::offline::OfflineDataDir;
use crate::data::log::unsealed;

/// Maximum number of records read at a time. `PAGE_BYTES_MAX` limits their total size.
const PAGE_RECORDS_MAX: u64 = 1000;
const PAGE_BYTES_MAX: usize = 4 << 20;

/// Prints a conversation.
pub fn show(
    offline: &OfflineDataDir,
    id: ConversationId,
    part: &ShowOptions,
    printer: &mut Printer,
) -> Result<(), Failure> {
    let sealed = offline.open_all_segment_sets()?;
    let mut found = false;
    for set in &sealed {
        found |= show_state_rows(set, id, part, printer)?;
        found |= show_records(set, id, part, printer)?;
    }
    unsealed::visit(offline, &sealed, |message| {
        if message.message.conversation() != id {
            return Ok(());
        }
        found = true;
        printer.row(&message.fact(part.hex))
    })?;
    if found { Ok(()) } else { Err(anyhow::anyhow!("conversation {id} was not found").into()) }
}

/// Prints the conversation's stored state row and, for a 1:1 conversation, the state rows of its two members.
fn show_state_rows(
    set: &SegmentSet,
    id: ConversationId,
    part: &ShowOptions,
    printer: &mut Printer,
) -> Result<bool, Failure> {
    let mut keys = vec![Key::Conversation(id)];
    if let Some(ConversationName::Direct(low, high)) = id.name() {
        keys.extend([Key::Member(id, low), Key::Member(id, high)]);
    }
    let mut found = false;
    for key in keys {
        let key = key.encode();
        if let Some(value) = set.delta_get(&key, SegmentOrdinal(0))? {
            found = true;
            printer.row(&state::row("segments", &key, value.as_deref(), part.hex))?;
        }
    }
    Ok(found)
}

/// Prints the conversation's records in the segment files. Any seq_ids missing from the output have been trimmed.
fn show_records(
    set: &SegmentSet,
    id: ConversationId,
    part: &ShowOptions,
    printer: &mut Printer,
) -> Result<bool, Failure> {
    let (dir, mut first, mut found) = (shard_dir(set.manifest().shard()), SeqId(part.from.max(1)), false);
    loop {
        let request = PageRequest {
            conversation: id,
            first,
            last: SeqId(part.to),
            from: PageEnd::Oldest,
            records_max: PAGE_RECORDS_MAX,
            bytes_max: PAGE_BYTES_MAX,
        };
        let page = set.page(&request)?;
        let Some((_, last)) = page.complete else { return Ok(found) };
        found = true;
        page.records.iter().try_for_each(|record| printer.row(&ItemRow::record(&dir, record, part.hex)))?;
        if last.0 >= part.to {
            return Ok(found);
        }
        first = last.next();
    }
}
