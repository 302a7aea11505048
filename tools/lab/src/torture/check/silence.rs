//! Check 11, liveness of delivery: while a majority is well, every device soon gets every acknowledged message.
//!
//! A silence is the time from a message's ack to its delivery to one device. It belongs to each fault that it overlaps.
//! The check fails beyond [`SILENCE_MAX`], not counting the time in which no server could have helped the device.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use hashbrown::HashMap;
use logstore::id::UserId;

use crate::torture::finding::{Finding, Findings};
use crate::torture::history::{Fault, History, Op};

/// The longest silence that passes.
pub const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Returns the longest silence of each fault, in nanoseconds. `can_fail_over` says whether the devices try another
/// process when they lose their connection, and the cluster survives the loss of a node.
pub fn check_silences(history: &History, can_fail_over: bool, findings: &mut Findings) -> Vec<u64> {
    let (faults, excused) = (&history.faults, excused_periods(&history.faults, can_fail_over));
    let (mut longest, mut too_long) = (vec![0; faults.len()], BTreeMap::new());
    for (user, silence) in silences(history) {
        let silent_ns = silence.end - silence.start;
        let counted_ns = || excused.iter().fold(silent_ns, |ns, period| ns.saturating_sub(overlap(&silence, period)));
        for at in (0..faults.len()).filter(|at| overlap(&silence, &period(&faults[*at])) > 0) {
            longest[at] = silent_ns.max(longest[at]);
            if Duration::from_nanos(counted_ns()) > SILENCE_MAX {
                too_long.entry((at, user)).and_modify(|ns| *ns = silent_ns.max(*ns)).or_insert(silent_ns);
            }
        }
    }
    for ((at, user), silent_ns) in too_long {
        findings.add(Finding::Undelivered {
            user,
            fault: faults[at].kind.name(),
            at_ns: faults[at].from_ns,
            silent_ns,
        });
    }
    longest
}

/// The disjoint periods in which no server could help a device, or two faults at once may have cost a majority.
fn excused_periods(faults: &[Fault], can_fail_over: bool) -> Vec<Range<u64>> {
    let mut periods: Vec<_> =
        faults.iter().filter(|fault| !can_fail_over || fault.kind.hits_all()).map(period).collect();
    for (at, fault) in faults.iter().enumerate() {
        periods.extend(
            faults[..at]
                .iter()
                .map(|other| intersection(&period(fault), &period(other)))
                .filter(|both| !both.is_empty()),
        );
    }
    periods.sort_by_key(|period| period.start);
    let mut merged = Vec::<Range<u64>>::new();
    for period in periods {
        match merged.last_mut() {
            Some(last) if period.start <= last.end => last.end = last.end.max(period.end),
            _ => merged.push(period),
        }
    }
    merged
}

/// The time from the ack to the delivery, for each delivery that came after its ack. No device runs during the
/// set-up, so the wait for its records begins with the load.
fn silences(history: &History) -> impl Iterator<Item = (UserId, Range<u64>)> {
    let mut acked_at = HashMap::new();
    history.events.iter().filter_map(move |event| {
        let record = (event.conversation, event.seq_id);
        if event.op == Op::Ack {
            acked_at.entry(record).or_insert(event.t_ns.max(history.begin_ns));
        }
        let Op::Deliver(_) = event.op else { return None };
        Some((event.user, *acked_at.get(&record)?..event.t_ns))
    })
}

fn period(fault: &Fault) -> Range<u64> {
    fault.from_ns..fault.healed_ns.unwrap_or(u64::MAX)
}

fn overlap(one: &Range<u64>, other: &Range<u64>) -> u64 {
    let both = intersection(one, other);
    both.end.saturating_sub(both.start)
}

fn intersection(one: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    one.start.max(other.start)..one.end.min(other.end)
}

#[cfg(test)]
mod tests {
    use logstore::id::{ClientMsgId, ConversationId, SeqId};

    use super::*;
    use crate::torture::fault::FaultKind::{self, Kill, Partition, Pause};
    use crate::torture::history::{Event, Replica};

    const SECOND: u64 = 1_000_000_000;

    /// Checks a message that is acknowledged at 2 s, during faults that last from 1 s to 21 s. Returns the first fault's
    /// silence in seconds, and the number of findings.
    fn checked(kinds: &[FaultKind], can_fail_over: bool, delivered_at: u64) -> (u64, u64) {
        checked_with_load_from(0, kinds, can_fail_over, delivered_at)
    }

    fn checked_with_load_from(begin: u64, kinds: &[FaultKind], can_fail_over: bool, delivered_at: u64) -> (u64, u64) {
        let (conversation, client_msg_id) = (ConversationId::group(1), ClientMsgId(1));
        let event =
            |at, op| Event { t_ns: at * SECOND, user: UserId(1), conversation, client_msg_id, seq_id: SeqId(1), op };
        let fault =
            |&kind| Fault { kind, replica: Replica(1), from_ns: SECOND, healed_ns: Some(21 * SECOND), shards: vec![] };
        let events = vec![event(2, Op::Ack), event(delivered_at, Op::Deliver(None))];
        let history = History {
            events,
            faults: kinds.iter().map(fault).collect(),
            begin_ns: begin * SECOND,
            ..History::default()
        };
        let mut findings = Findings::default();
        (check_silences(&history, can_fail_over, &mut findings)[0] / SECOND, findings.total())
    }

    #[test]
    fn a_silence_of_more_than_fifteen_seconds_fails() {
        assert_eq!(checked(&[Partition], true, 17), (15, 0));
        assert_eq!(checked(&[Partition], true, 18), (16, 1));
        assert_eq!(checked(&[Pause], true, 18), (16, 1), "the device could have left the frozen process");
    }

    #[test]
    fn a_slow_set_up_is_no_silence() {
        assert_eq!(checked_with_load_from(17, &[Partition], true, 18), (1, 0));
        assert_eq!(checked_with_load_from(17, &[Partition], true, 33), (16, 1));
    }

    #[test]
    fn time_in_which_no_server_could_help_is_measured_but_does_not_count() {
        assert_eq!(checked(&[Partition, Kill], true, 22), (20, 0));
        assert_eq!(checked(&[Pause], false, 22), (20, 0));
        assert_eq!(checked(&[Partition], false, 22), (20, 0));
        assert_eq!(checked(&[Partition], false, 37), (35, 1), "the silence outlasts the fault");
    }

    #[test]
    fn overlapping_faults_excuse_their_common_time_once() {
        assert_eq!(checked(&[Partition, Kill], true, 37), (35, 2), "one finding for each fault");
        let faults = [(0, 50), (10, 20), (15, 25), (40, 60)].map(|(from_ns, to)| Fault {
            kind: Kill,
            replica: Replica(1),
            from_ns,
            healed_ns: Some(to),
            shards: vec![],
        });
        assert_eq!(excused_periods(&faults, true), [10..25, 40..50]);
        assert_eq!(excused_periods(&faults[1..], false), [10..25, 40..60]);
    }
}
