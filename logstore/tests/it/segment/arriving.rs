//! Tests of receiving segments from another replica. Missing segments are requested, received segments are verified,
//! and a crash leaves either the old or the new segment set.

use std::sync::Arc;

use logstore::id::SegmentOrdinal;
use logstore::io::Disk;
use logstore::io::faulty::{FaultyDisk, Survives};
use logstore::merge::MergePolicy;
use logstore::segment::{BlockCache, SegmentInfo};
use logstore::{Arriving, Error, Manifest, Result, SegmentSet};

use super::shard::*;
use super::support::*;

/// Builds a test replica that has written `seals` segments of a fixed log, and has merged the first `merged` of them
/// into one segment.
fn build_replica(disk: &FaultyDisk, seals: u64, merged: usize) -> Shard {
    let mut shard = Shard::new(&disk.handle(), 9);
    (0..seals).for_each(|_| shard.seal(30, 4, 30, 5));
    if merged > 0 {
        let policy = MergePolicy { seals_min: merged, seals_max: merged, ..MergePolicy::default() };
        let plan = shard.plan(&policy).unwrap();
        shard.merge(&plan);
    }
    shard
}

fn segment_ordinal_ranges(manifest: &Manifest) -> Vec<(u64, u64)> {
    manifest.segments().iter().map(|info| (info.span.first.0, info.span.last.0)).collect()
}

fn missing_segments(ours: &SegmentSet, brought: &Manifest) -> Vec<SegmentInfo> {
    brought.segments().iter().filter(|info| !ours.manifest().segments().contains(info)).cloned().collect()
}

fn receive_segment(disk: &Arc<dyn Disk>, from: &SegmentSet, info: &SegmentInfo, spoil: bool) -> Result<()> {
    let segment = from.segment(info.span.first).unwrap();
    let mut arriving = Arriving::begin(disk, info)?;
    let mut piece = [0; 700];
    while !arriving.is_whole() {
        let read = segment.read_file(arriving.held(), &mut piece)?;
        if spoil && arriving.held() == 0 {
            piece[read / 2] ^= 1;
        }
        arriving.push(&piece[..read])?;
    }
    arriving.finish()
}

/// Brings the shard on `disk` up to date by copying its missing segments from the replica `from`.
fn catch_up(disk: &Arc<dyn Disk>, from: &SegmentSet) -> Result<SegmentSet> {
    let ours = SegmentSet::open(disk, SHARD, &Arc::new(BlockCache::new(1 << 20)))?;
    let brought = ours.manifest().brought_to(from.manifest())?;
    for info in missing_segments(&ours, &brought) {
        receive_segment(disk, from, &info, false)?;
    }
    ours.name_arrived(&brought)?;
    ours.publish(brought)
}

#[test]
fn segments_merged_on_either_side_are_not_sent_again() {
    let cases = [
        // Each case lists: (segments written, segments merged) for the receiver and for the sender, the expected seal
        // range of each resulting segment, and the number of files sent.
        ((0, 0), (5, 3), vec![(1, 3), (4, 4), (5, 5)], 3),
        ((3, 0), (5, 0), vec![(1, 1), (2, 2), (3, 3), (4, 4), (5, 5)], 2),
        ((3, 3), (5, 0), vec![(1, 3), (4, 4), (5, 5)], 2),
        ((2, 0), (5, 4), vec![(1, 4), (5, 5)], 2),
        ((3, 0), (5, 3), vec![(1, 1), (2, 2), (3, 3), (4, 4), (5, 5)], 2),
    ];
    for ((our_seals, our_merged), (their_seals, their_merged), expected, sent) in cases {
        let (here, there) = (FaultyDisk::new(), FaultyDisk::new());
        let ours = build_replica(&here, our_seals, our_merged);
        let theirs = build_replica(&there, their_seals, their_merged);
        let brought = ours.set.manifest().brought_to(theirs.set.manifest()).unwrap();
        assert_eq!((segment_ordinal_ranges(&brought), missing_segments(&ours.set, &brought).len()), (expected, sent));
        assert_eq!(brought.checkpoint(), theirs.set.manifest().checkpoint());
        assert_eq!(brought.brought_to(ours.set.manifest()).unwrap(), brought, "nobody is brought back");
        let set = catch_up(&here.handle(), &theirs.set).unwrap();
        check(&set, &theirs.model, &theirs.rules);
    }
}

#[test]
fn a_segment_that_differs_from_its_description_is_not_installed() {
    let (here, there) = (FaultyDisk::new(), FaultyDisk::new());
    let theirs = build_replica(&there, 2, 0);
    let info = &theirs.set.manifest().segments()[1];
    let error = receive_segment(&here.handle(), &theirs.set, info, true).unwrap_err();
    assert!(error.is_damage(), "{error}");
    let first = theirs.set.segment(SegmentOrdinal(1)).unwrap();
    let mut arriving = Arriving::begin(&here.handle(), info).unwrap();
    let mut bytes = vec![0; first.info().file_bytes as usize];
    first.read_file(0, &mut bytes).unwrap();
    let whole = SegmentInfo { file_bytes: bytes.len() as u64, ..info.clone() };
    assert!(matches!(arriving.push(&vec![0; info.file_bytes as usize + 1]), Err(Error::Misplaced { .. })));
    let mut other = Arriving::begin(&here.handle(), &whole).unwrap();
    other.push(&bytes).unwrap();
    assert!(matches!(other.finish(), Err(Error::Misplaced { .. })), "another segment under its name");
    Arriving::forget(&*here.handle(), info).unwrap();
    assert!(here.list("segments/00005").unwrap().is_empty());
}

#[test]
fn a_transfer_resumes_from_the_bytes_that_a_restart_kept() {
    let (here, there) = (FaultyDisk::new(), FaultyDisk::new());
    let (ours, theirs) = (build_replica(&here, 0, 0), build_replica(&there, 1, 0));
    let segment = theirs.set.segment(SegmentOrdinal(1)).unwrap();
    let (info, mut bytes) = (segment.info(), vec![0; segment.info().file_bytes as usize]);
    segment.read_file(0, &mut bytes).unwrap();
    Arriving::resume(&here.handle(), info).unwrap().push(&bytes[..100]).unwrap();

    assert!(ours.set.remove_leftovers_except_arriving().unwrap().is_empty());
    let mut resumed = Arriving::resume(&here.handle(), info).unwrap();
    assert_eq!(resumed.held(), 100);
    resumed.push(&bytes[100..]).unwrap();
    resumed.finish().unwrap();

    Arriving::remove_incoming_segments(&*here.handle(), info.span.shard).unwrap();
    assert_eq!(Arriving::resume(&here.handle(), info).unwrap().held(), 0);
}

#[test]
fn an_install_survives_power_loss_at_every_step() {
    let there = FaultyDisk::new();
    let theirs = build_replica(&there, 5, 3);
    for seals in [0, 2] {
        let disk = FaultyDisk::new();
        let ours = build_replica(&disk, seals, 0);
        let start = disk.crash(Survives::Everything);
        let whole = start.crash(Survives::Everything);
        catch_up(&whole.handle(), &theirs.set).unwrap();
        let steps = whole.steps();
        assert!(steps > 20, "{steps} steps");
        for step in 0..=steps {
            let disk = start.crash(Survives::Everything);
            disk.power_off_after(step);
            let done = catch_up(&disk.handle(), &theirs.set).is_ok();
            for survives in [Survives::Nothing, Survives::Everything, Survives::Prefix(300), Survives::Sectors(step)] {
                let after = disk.crash(survives);
                let set = SegmentSet::open(&after.handle(), SHARD, &Arc::new(BlockCache::new(1 << 20)))
                    .unwrap_or_else(|error| panic!("{seals} seals, step {step}, {survives:?}: {error}"));
                let last = set.manifest().last().0;
                assert!(last == 5 || (last == seals && !done), "{seals} seals, step {step}, {survives:?}: {last}");
                set.remove_leftovers().unwrap();
                check(&set, if last == 5 { &theirs.model } else { &ours.model }, &ours.rules);
                let segments = after.list("segments/00005").unwrap();
                let segments = segments.iter().filter(|name| *name != "MANIFEST").count();
                assert_eq!(segments, set.segments().len(), "step {step}");
                check(&catch_up(&after.handle(), &theirs.set).unwrap(), &theirs.model, &theirs.rules);
            }
        }
    }
}
