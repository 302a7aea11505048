//! Chooses the segment of another replica that can replace a corrupt local segment.
//!
//! Invariants: the replacement covers whole local segments, and nothing beyond the newest local segment. It never
//! brings back data that was already erased locally, because it meets one of two conditions. Either it has the same
//! content hash as the corrupt segment, or it comes from a replica that has completed every segment rewrite that the
//! local replica has completed.

use logstore::Manifest;
use logstore::segment::{SegmentInfo, Span};

/// The segment, if any, that another replica can supply to replace a corrupt one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Replacement<'a> {
    /// The other replica has the same segment, or a segment made by merging or rewriting it.
    Segment(&'a SegmentInfo),
    /// The other replica has no usable copy, because it is behind this one in writing, merging or rewriting segments.
    Behind,
    /// The other replica has merged the segment with later segments, which the local replica has not written yet.
    Ahead,
}

/// Finds a replacement for the segment `corrupt`, which is listed in this replica's manifest `ours`, in another
/// replica's manifest `theirs`.
pub(super) fn find_replacement<'a>(ours: &Manifest, corrupt: &SegmentInfo, theirs: &'a Manifest) -> Replacement<'a> {
    let Some(offered) = theirs.position(corrupt.span.first).map(|place| &theirs.segments()[place]) else {
        return Replacement::Behind;
    };
    if offered.id() == corrupt.id() {
        return Replacement::Segment(offered);
    }
    let is_rewrite = (offered.span.first, offered.span.last) == (corrupt.span.first, corrupt.span.last);
    let is_newer = if is_rewrite { theirs.carried() > ours.carried() } else { theirs.carried() >= ours.carried() };
    if !is_newer || offered.span.last < corrupt.span.last {
        Replacement::Behind
    } else if offered.span.last > ours.last() {
        Replacement::Ahead
    } else if covers_whole_segments(ours, &offered.span) {
        Replacement::Segment(offered)
    } else {
        Replacement::Behind
    }
}

fn covers_whole_segments(manifest: &Manifest, span: &Span) -> bool {
    let spans = || manifest.segments().iter().map(|info| info.span);
    spans().any(|own| (own.first, own.after) == (span.first, span.after))
        && spans().any(|own| (own.last, own.upto) == (span.last, span.upto))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use logstore::Checkpoint;
    use logstore::id::{LogId, LogIndex, SegmentOrdinal, ShardId, TimeMs};
    use logstore::segment::{Counts, Identity, Level};

    use super::*;

    /// A segment of the seals `first..=last`. A rewrite has another `version`.
    fn segment(first: u64, last: u64, version: u8) -> SegmentInfo {
        let (level, after, upto) = (Level(u8::from(first != last)), LogIndex(10 * (first - 1)), LogIndex(10 * last));
        let (first, last, time) = (SegmentOrdinal(first), SegmentOrdinal(last), TimeMs(0));
        SegmentInfo {
            span: Span { shard: ShardId(0), first, last, level, after, upto },
            identity: Identity([version; 32]),
            file_bytes: 2000,
            counts: Counts::default(),
            log_time: time,
            first_time: time,
            last_time: time,
        }
    }

    /// A manifest of `seals` segments, after the compactions that produced `outputs` in this order.
    fn manifest(seals: u64, outputs: &[&SegmentInfo]) -> Manifest {
        let sealed = (1..=seals).fold(Manifest::empty(ShardId(0)), |manifest, number| {
            let seal = LogId { index: LogIndex(10 * number), ..LogId::default() };
            manifest.sealed(segment(number, number, 0), Checkpoint { seal, state: Bytes::new() }).unwrap()
        });
        let compact = |manifest: Manifest, (info, index): (&&SegmentInfo, u64)| {
            manifest.merged_by((*info).clone(), LogIndex(index)).unwrap()
        };
        outputs.iter().zip(1..).fold(sealed, compact)
    }

    #[test]
    fn a_segment_is_replaced_by_its_copy_or_by_what_a_peer_has_compacted_it_into() {
        let (ours, corrupt) = (manifest(3, &[]), segment(2, 2, 0));
        let longer = SegmentInfo { file_bytes: 2100, ..corrupt.clone() };
        for offered in [longer, segment(1, 3, 1), segment(2, 2, 1)] {
            assert_eq!(find_replacement(&ours, &corrupt, &manifest(5, &[&offered])), Replacement::Segment(&offered));
        }
        assert_eq!(find_replacement(&ours, &corrupt, &manifest(5, &[&segment(1, 4, 1)])), Replacement::Ahead);
        assert_eq!(find_replacement(&ours, &corrupt, &manifest(1, &[])), Replacement::Behind);
    }

    #[test]
    fn a_peer_that_has_not_dropped_erased_data_yet_is_not_used() {
        let (merged, rewritten) = (segment(1, 2, 1), segment(1, 2, 2));
        let ours = manifest(3, &[&merged, &rewritten]);
        for theirs in [manifest(3, &[]), manifest(3, &[&merged]), manifest(3, &[&segment(1, 3, 1)])] {
            assert_eq!(find_replacement(&ours, &rewritten, &theirs), Replacement::Behind);
        }
    }
}
