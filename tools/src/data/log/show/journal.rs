//! Prints a journal file: its blocks, their frames, and the commands in their entries.

use anyhow::anyhow;
use bytes::Bytes;
use logstore::id::LogIndex;
use logstore::{EntryKind, JournalBlock, JournalFrame};
use sequencer::{Batch, Command};

use super::ShowOptions;
use crate::common::exit::Failure;
use crate::common::output::Printer;
use crate::common::time::log_time;
use crate::data::log::item::{ItemRow, hex};
use crate::data::log::offline::OfflineDataDir;
use crate::data::log::unsealed::Message;

/// Prints a journal file. Frames that hold log entries are limited to the selected index range; all other frames are
/// always printed.
pub fn show(offline: &OfflineDataDir, path: &str, part: &ShowOptions, printer: &mut Printer) -> Result<(), Failure> {
    let journal = offline.journal()?;
    let file = journal.files().iter().find(|file| file.path == path);
    let file = file.ok_or_else(|| anyhow!("{path} no longer exists"))?;
    let fact = ItemRow::new("file", path)
        .with_optional_attribute("number", file.number)
        .with("bytes", file.bytes)
        .with("role", format!("{:?}", file.role).to_lowercase())
        .with("remains", file.remains);
    printer.row(&fact)?;
    let mut result = Ok(());
    let end = journal.walk(file.number.unwrap_or(0), &mut |block| {
        if result.is_ok() {
            result = show_block(path, &block, part, printer);
        }
    })?;
    result?;
    let Some(end) = end else { return Ok(()) };
    // One file alone cannot show whether the journal ends cleanly at this offset. Refer the user to `skein log verify`,
    // which reads all journal files.
    printer.row(&ItemRow::new("end", path).with("offset", end).with("see", "skein log verify"))
}

fn show_block(path: &str, block: &JournalBlock<'_>, part: &ShowOptions, printer: &mut Printer) -> Result<(), Failure> {
    let (file, offset) = block.durable_upto();
    let fact = ItemRow::new("block", path)
        .with("offset", block.offset())
        .with("kind", block.kind())
        .with("bytes", block.bytes())
        .with("frames", block.frame_count())
        .with("durable_upto", format!("{file}:{offset}"));
    printer.row(&fact)?;
    block
        .frames()
        .filter(|frame| is_frame_selected(frame, part))
        .try_for_each(|frame| show_frame(path, &frame, part, printer))
}

fn is_frame_selected(frame: &JournalFrame<'_>, part: &ShowOptions) -> bool {
    frame.entry.is_none() || part.contains(frame.id.map_or(LogIndex(0), |id| id.index).0)
}

fn show_frame(path: &str, frame: &JournalFrame<'_>, part: &ShowOptions, printer: &mut Printer) -> Result<(), Failure> {
    let fact = ItemRow::new("frame", path)
        .with("offset", frame.offset)
        .with("kind", frame.kind)
        .with("shard", frame.shard.0)
        .with_optional_attribute("index", frame.id.map(|id| id.index.0))
        .with_optional_attribute("term", frame.id.map(|id| id.term.0))
        .with_optional_attribute("leader", frame.id.map(|id| id.leader.0))
        .with_optional_attribute("entry", frame.entry.map(|entry| format!("{entry:?}").to_lowercase()))
        .with("payload_bytes", frame.payload.len())
        .with_optional_attribute("payload_hex", part.hex.then(|| hex(frame.payload)));
    match frame.entry {
        Some(EntryKind::Normal) => show_batch(path, fact, frame.payload, printer),
        _ => printer.row(&fact),
    }
}

fn show_batch(path: &str, frame: ItemRow, payload: &[u8], printer: &mut Printer) -> Result<(), Failure> {
    match Batch::decode(&Bytes::copy_from_slice(payload)) {
        Err(bad) => printer.row(&frame.with("malformed", format!("{bad:?}"))),
        Ok(batch) => {
            let fact = frame.with("proposed_at", log_time(batch.time)).with("commands", batch.commands.len());
            printer.row(&fact)?;
            batch.commands.iter().try_for_each(|command| printer.row(&command_row(path, command)))
        }
    }
}

/// Builds the output row for a command. A message is shown in full; for other commands only the name is shown, because
/// they may contain secrets.
fn command_row(path: &str, command: &Command) -> ItemRow {
    let words = format!("{command:?}");
    let name = words.split([' ', '(', '{']).next().unwrap_or_default();
    let fact = ItemRow::new("command", path).with("command", name);
    if let Command::Level(level) = command {
        return fact.with("level", level.0);
    }
    match Message::of(command) {
        Some(message) => message.add_fields(fact, false),
        None => fact,
    }
}
