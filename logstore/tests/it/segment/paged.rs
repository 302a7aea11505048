//! Tests of segment indexes, filters and tables that are too large to stay in memory. They are read page by page, and
//! verified on each read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use logstore::Error;
use logstore::id::{ConversationId, SeqId, TimeMs};
use logstore::io::Disk;
use logstore::io::faulty::FaultyDisk;
use logstore::segment::{
    BlockCache, BuildOptions, DeltaRow, Item, Level, SealedRecord, Section, Segment, SegmentInfo, Span,
};
use proptest::prelude::*;

use super::support::*;

/// A test segment so large that each of its paged indexes, filters and tables has several pages.
struct LargeSegment {
    info: SegmentInfo,
    items: Vec<Item>,
    rows: Vec<DeltaRow>,
}

const GROUP_COUNT: u64 = 3_000;
const PAGED_SECTIONS: [Section; 5] =
    [Section::BlockIndex, Section::IdFilter, Section::Directory, Section::DeltaFilter, Section::Heads];

fn build_large_segment(disk: &Arc<dyn Disk>) -> LargeSegment {
    let mut log = Log::new(9);
    let (span, items) = log.seal(1, 20_000, GROUP_COUNT, 60);
    // Use a segment of compaction level 1, because at level 0 its key filter would stay in memory.
    let span = Span { level: Level(1), ..span };
    let rows = delta(&mut log.chance, 20_000, 1_000_000);
    let options = BuildOptions { block_bytes: 1 << 10, delta_block_bytes: 1 << 10, ..BuildOptions::default() };
    let making = BuildParams { options, heads: Some(Box::new(std::iter::empty())), ..BuildParams::default() };
    let info = try_build(disk, span, &items, &rows, making).unwrap();
    LargeSegment { info, items, rows }
}

fn section_offset_and_len(segment: &Segment, wanted: Section) -> (u64, u64) {
    let found = segment.sections().find(|(section, ..)| *section == wanted).unwrap();
    (found.1, found.2)
}

/// One read of the segment, with what it must find.
enum Lookup<'a> {
    Id(&'a SealedRecord),
    Directory(ConversationId, Option<SeqId>),
    Head(ConversationId, Option<SeqId>),
    Row(&'a DeltaRow),
}

/// A lookup for every item and row.
fn all_lookups(large: &LargeSegment) -> Vec<Lookup<'_>> {
    let (mut lookups, mut last) = (Vec::new(), BTreeMap::new());
    for item in &large.items {
        let Item::Record(record) = item else { continue };
        last.insert(record.conversation, record.seq);
        lookups.push(Lookup::Id(record));
    }
    for conversation in (1..=GROUP_COUNT + 500).map(ConversationId::group) {
        let expected = last.get(&conversation).copied();
        lookups.extend([Lookup::Directory(conversation, expected), Lookup::Head(conversation, expected)]);
    }
    lookups.extend(large.rows.iter().map(Lookup::Row));
    lookups
}

impl Lookup<'_> {
    fn check(&self, segment: &Arc<Segment>) -> Result<(), Error> {
        match *self {
            Lookup::Id(record) => {
                let found = segment.find_id(record.conversation, record.sender, record.client_msg_id, TimeMs(0))?;
                assert_eq!(found.as_ref(), Some(record));
            }
            Lookup::Directory(id, last) => assert_eq!(segment.find(id)?.map(|row| row.last), last, "{id}"),
            Lookup::Head(id, last) => assert_eq!(segment.head(id)?.map(|head| head.seq), last, "{id}"),
            Lookup::Row(row) => assert_eq!(segment.delta_get(&row.key)?.as_ref(), Some(&row.value)),
        }
        Ok(())
    }
}

/// Looks up every item and row individually, and returns the errors.
fn look_up_all_and_collect_errors(segment: &Arc<Segment>, large: &LargeSegment) -> Vec<Error> {
    all_lookups(large).iter().filter_map(|lookup| lookup.check(segment).err()).collect()
}

fn open_large_segment(disk: &Arc<dyn Disk>, large: &LargeSegment) -> Arc<Segment> {
    Arc::new(Segment::open(disk, &large.info.path(), &Arc::new(BlockCache::new(64 << 20))).unwrap())
}

#[test]
fn lookups_in_multi_page_sections_find_exactly_what_was_stored() {
    let disk = FaultyDisk::new();
    let large = build_large_segment(&disk.handle());
    let segment = open_large_segment(&disk.handle(), &large);
    for wanted in PAGED_SECTIONS {
        let (_, bytes) = section_offset_and_len(&segment, wanted);
        assert!(bytes > 20_000, "{wanted} has {bytes} bytes: it stays in memory");
    }
    assert!(look_up_all_and_collect_errors(&segment, &large).is_empty());
    let keys: BTreeSet<_> = large.rows.iter().map(|row| &row.key[..]).collect();
    let absent: Vec<_> = (0..5_000).map(|n| format!("member/{n:07}x")).collect();
    assert!(
        absent.iter().all(|key| segment.delta_get(key.as_bytes()).unwrap().is_none() && !keys.contains(key.as_bytes()))
    );
    segment.verify().unwrap();
    disk.shorten_reads(1_000);
    assert!(look_up_all_and_collect_errors(&segment, &large).is_empty(), "short reads change nothing");
    let directory: Vec<_> = segment.directory().collect::<logstore::Result<_>>().unwrap();
    let heads: Vec<_> = segment.heads().collect::<logstore::Result<_>>().unwrap();
    assert_eq!((directory.len() as u64, heads.len()), (large.info.counts.conversations, directory.len()));
    assert!(
        directory.iter().zip(&heads).all(|(row, head)| (row.conversation, row.last) == (head.conversation, head.seq))
    );
}

#[test]
fn a_lookup_in_a_conversation_of_many_blocks_finds_the_block_across_pages_of_the_index() {
    let disk = FaultyDisk::new();
    let mut log = Log::new(3);
    let (span, items) = log.seal(1, 20_000, 2, 60);
    let options = BuildOptions { block_bytes: 1 << 10, ..BuildOptions::default() };
    let info = try_build(&disk.handle(), span, &items, &[], BuildParams { options, ..BuildParams::default() }).unwrap();
    assert!(info.counts.record_blocks > 4 * 75, "{info:?}");
    let segment = open(&disk.handle(), &info);
    for item in &items {
        let Item::Record(record) = item else { continue };
        let request = logstore::segment::PageRequest {
            conversation: record.conversation,
            first: record.seq,
            last: SeqId(record.seq.0 + 1),
            from: logstore::segment::PageEnd::Oldest,
            records_max: 1,
            bytes_max: usize::MAX,
        };
        assert_eq!(segment.page(&request).unwrap().records, std::slice::from_ref(record));
        // The last argument is the earliest time to search. Passing the record's own time avoids reading earlier
        // blocks.
        let found = segment.find_id(record.conversation, record.sender, record.client_msg_id, record.time);
        assert_eq!(found.unwrap().as_ref(), Some(record));
    }
}

#[test]
fn truncating_an_open_file_causes_an_error_that_names_the_file() {
    let root = tempfile::tempdir().unwrap();
    let disk = logstore::io::real(root.path());
    let large = build_large_segment(&disk);
    let segment = open_large_segment(&disk, &large);
    let (offset, bytes) = section_offset_and_len(&segment, Section::Directory);
    let file = std::fs::File::options().write(true).open(root.path().join(large.info.path())).unwrap();
    file.set_len(offset + bytes / 2).unwrap();
    let rows: Vec<_> = (1..=GROUP_COUNT).map(|group| segment.find(ConversationId::group(group))).collect();
    let cut = rows.iter().filter_map(|row| row.as_ref().err()).collect::<Vec<_>>();
    assert!(cut.len() > 1_000 && cut.len() < 2_000, "{} of {GROUP_COUNT}", cut.len());
    for error in cut {
        assert!(matches!(error, Error::SegmentRot { section: Section::Directory, .. }), "{error}");
        assert!(error.to_string().contains("the file is truncated"), "{error}");
    }
    let read = segment.directory().take_while(Result::is_ok).count();
    assert!(read < GROUP_COUNT as usize && segment.directory().any(|row| row.is_err()));
}

#[test]
fn corruption_after_verification_is_found_on_read() {
    let disk = FaultyDisk::new();
    let large = build_large_segment(&disk.handle());
    let lookups = all_lookups(&large);
    // Repeating every lookup doubles a case's time, so the nightly run's further cases repeat only those that failed.
    let full_repeats_left = std::cell::Cell::new(100_u32);
    proptest!(cases(6), |(which in 0..PAGED_SECTIONS.len(), at: prop::sample::Index, bit in 0..8_u32)| {
        let segment = open_large_segment(&disk.handle(), &large);
        let (offset, bytes) = section_offset_and_len(&segment, PAGED_SECTIONS[which]);
        let at = offset as usize + at.index(bytes as usize);
        disk.flip(&large.info.path(), at, 1_u8 << bit);
        let failed = Vec::from_iter(lookups.iter().filter_map(|lookup| Some((lookup, lookup.check(&segment).err()?))));
        disk.flip(&large.info.path(), at, 1_u8 << bit);
        prop_assert!(!failed.is_empty(), "a bit of {} at {at} went unseen", PAGED_SECTIONS[which]);
        for (lookup, error) in failed {
            let Error::SegmentRot { path, offset, section, .. } = error else { panic!("{error}") };
            prop_assert_eq!((path, section), (large.info.path(), PAGED_SECTIONS[which]));
            prop_assert!((offset..offset + 4096).contains(&(at as u64)), "{offset} names the page of {at}");
            prop_assert!(lookup.check(&segment).is_ok(), "nothing of it was kept");
        }
        if full_repeats_left.replace(full_repeats_left.get().saturating_sub(1)) > 0 {
            prop_assert!(look_up_all_and_collect_errors(&segment, &large).is_empty());
        }
    });
}
