//! Finds the media files that a snapshot needs.
//!
//! Invariant: a file that an erased user uploaded before the erasure is left out, unless something that the erasure has
//! spared refers to it, such as another user's forward or an open report. A running node's sweep comes to the same result.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::{ConversationId, MediaId, NodeId, SeqId, TimeMs, UserId};
use logstore::segment::{PageEnd, PageRequest, SealedRecord};
use sequencer::state::{Key, MediaRow, ReportKey, ReportLog, ReportRow};
use sequencer::store::Row;

use super::content::Content;
use crate::data::jsonl::removed::strip_erased_user_content;
use crate::data::jsonl::{find_row, scan_state_table};

/// Visits the files that were uploaded to a node's directory. `erased` gives the time of each user's latest erasure.
pub(super) fn visit_files<E: From<anyhow::Error>>(
    sets: &[Arc<SegmentSet>],
    erased: &BTreeMap<UserId, TimeMs>,
    visit: impl FnMut(MediaId, Content) -> Result<(), E>,
) -> Result<(), E> {
    visit_uploads(sets, erased, false, visit)
}

/// Like [`visit_files`]. With `includes_s3`, also visits the files that were uploaded to S3.
pub(super) fn visit_uploads<E: From<anyhow::Error>>(
    sets: &[Arc<SegmentSet>],
    erased: &BTreeMap<UserId, TimeMs>,
    includes_s3: bool,
    mut visit: impl FnMut(MediaId, Content) -> Result<(), E>,
) -> Result<(), E> {
    for set in sets {
        for found in scan_state_table(std::slice::from_ref(set), &Key::Media(MediaId(0)))? {
            if let (Key::Media(media), Row::Media(row)) = found?
                && row.is_there()
                && row.is_uploaded
                && (includes_s3 || row.place != NodeId(0))
                && survives_erasure(sets, media, &row, erased)?
            {
                visit(media, Content::of(&row.about))?;
            }
        }
    }
    Ok(())
}

fn survives_erasure(
    sets: &[Arc<SegmentSet>],
    media: MediaId,
    row: &MediaRow,
    erased: &BTreeMap<UserId, TimeMs>,
) -> anyhow::Result<bool> {
    let Some(&asked) = erased.get(&row.owner) else { return Ok(true) };
    let is_spared = |sender: UserId, time: TimeMs| erased.get(&sender).is_none_or(|asked| time > *asked);
    let older = (0..row.pages).rev().map(|page| paged_messages(sets, media, page));
    for messages in std::iter::once(Ok(row.messages.clone())).chain(older) {
        for (conversation, seq) in messages? {
            if let Some(record) = find_record(sets, conversation, seq)?
                && still_refers(sets, record, media, is_spared)?
            {
                return Ok(true);
            }
        }
    }
    // Releasing an older file's last reference moves `idle_since` too, but not the end of its upload.
    Ok(row.idle_since.min(row.until) > asked
        || row.avatars.iter().any(|avatar| avatar.since > asked)
        || row.sending.iter().any(|(message, since)| is_spared(message.sender, *since)))
}

/// Whether a message, or the report of a note, refers to the file once the erasures are applied.
fn still_refers(
    sets: &[Arc<SegmentSet>],
    mut record: SealedRecord,
    media: MediaId,
    is_spared: impl Fn(UserId, TimeMs) -> bool,
) -> anyhow::Result<bool> {
    if record.conversation == ReportLog::conversation() {
        let Some((number, _)) = record.body.kept().and_then(|body| ReportLog::decode_note(body)) else {
            return Ok(false);
        };
        let row = find_row(sets, &Key::Reports(ReportKey::Report(number)))?;
        let Some(Row::Reports(ReportRow::Report(report))) = row else { return Ok(false) };
        let mut report = Arc::unwrap_or_clone(report);
        report.erase(|author, written| !is_spared(author, written));
        return Ok(report.keeps(media));
    }
    let time = record.time;
    strip_erased_user_content(&mut record, |author| !is_spared(author, time));
    let lists_file =
        record.body.kept().is_some_and(|body| fanout::extras::media_of(record.kind, body).contains(&media));
    Ok(lists_file && is_spared(record.sender, time))
}

/// Reads a page of the older messages that refer to a file.
fn paged_messages(sets: &[Arc<SegmentSet>], media: MediaId, page: u32) -> anyhow::Result<Vec<(ConversationId, SeqId)>> {
    match find_row(sets, &Key::MediaPage(media, page))? {
        Some(Row::MediaPage(page)) => Ok(page.messages),
        _ => anyhow::bail!("cannot read page {page} of the messages that refer to media file {media}"),
    }
}

fn find_record(
    sets: &[Arc<SegmentSet>],
    conversation: ConversationId,
    seq: SeqId,
) -> anyhow::Result<Option<SealedRecord>> {
    let request = PageRequest {
        conversation,
        first: seq,
        last: seq,
        from: PageEnd::Oldest,
        records_max: 1,
        bytes_max: usize::MAX,
    };
    for set in sets {
        if let Some(record) = set.page(&request)?.records.pop() {
            return Ok(Some(record));
        }
    }
    Ok(None)
}
