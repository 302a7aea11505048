//! An explicit-state model of attaching with the place index, searched exhaustively. It shows that the rules together
//! lose no record, and that each of them is needed. The search is breadth-first, so each trace is a shortest one.
//!
//! The traces are repeated against the real code in `../places.rs`, in `sequencer/state/tests/it/state/place_index.rs` and in
//! `gateway/tests/it/place_index.rs`. The bounds are small: one device, two shards and two records. `split` adds a split.

mod split;
mod world;

use std::collections::VecDeque;
use std::collections::hash_map::{Entry, HashMap};
use std::fmt::Debug;
use std::hash::Hash;

use world::{Step, Violation, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// The places are read at the log index at which the subscription to the home shard takes effect.
    PlacesComeWithResponse,
    /// Every subscription to the home shard reads the places, not only the connection's first.
    PlacesAreReadAgain,
    /// The live notice of a new place counts even while the connection waits for the home shard's response.
    NewPlaceIsAddedInAnyStage,
    /// A new place is caught up from the beginning of its log, not from the gateway's position in it.
    NewPlaceStartsAtBeginning,
    /// The `caught_up` frame of a shard that the connection does not follow repeats the client's position.
    UnfollowedShardKeepsPosition,
    /// A connection is resumed on the home shard even if the user has no conversation there.
    HomeShardIsResumed,
    /// A shard reports new members before its older members are scanned.
    ReportingPrecedesScan,
    /// The index is put to use only after the home shards have applied the reports of the scan.
    InUseFollowsBackfill,
    /// A replica learns that the index is in use from its own log, not from a cluster-wide setting.
    InUseIsInHomeLog,
}

/// Visits every state that is reachable with at most `faults` faults, for clients with and without a sparse cursor.
/// Returns the number of states, or the first violation with the steps that lead to it.
fn search(faults: u8, broken: Option<Rule>) -> Result<usize, (Violation, String)> {
    let steps: Vec<_> = Step::all().into_iter().map(|step| (step, step.is_fault())).collect();
    let starts = [World::new(faults, false), World::new(faults, true)];
    explore(&starts, &steps, |world, step| world.after(step, broken), World::violation)
}

/// The search of any model. Each step is paired with whether it is a fault.
fn explore<W: Copy + Eq + Hash, S: Copy + Debug>(
    starts: &[W],
    steps: &[(S, bool)],
    after: impl Fn(W, S) -> Option<W>,
    violation: impl Fn(&W, bool) -> Option<Violation>,
) -> Result<usize, (Violation, String)> {
    let mut queue: VecDeque<W> = starts.iter().copied().collect();
    let mut predecessors: HashMap<W, Option<(W, S)>> = queue.iter().map(|world| (*world, None)).collect();
    while let Some(world) = queue.pop_front() {
        let mut is_quiescent = true;
        for &(step, is_fault) in steps {
            let Some(next) = after(world, step) else { continue };
            is_quiescent &= is_fault;
            if let Entry::Vacant(unseen) = predecessors.entry(next) {
                unseen.insert(Some((world, step)));
                queue.push_back(next);
            }
        }
        if let Some(violation) = violation(&world, is_quiescent) {
            let trace = std::iter::successors(predecessors[&world], |(earlier, _)| predecessors[earlier]);
            let mut trace: Vec<String> = trace.map(|(_, step)| format!("{step:?}")).collect();
            trace.reverse();
            return Err((violation, trace.join(" ")));
        }
    }
    Ok(predecessors.len())
}

/// Checks the shortest trace that ends in a violation if `rule` is dropped.
fn assert_needed(rule: Rule, faults: u8, violation: Violation, trace: &str) {
    assert_eq!(search(faults, Some(rule)), Err((violation, trace.to_owned())));
}

/// The user joins after the reporting has begun, and `Placed` is committed after `InUse`. The home shard's replica has applied
/// only `InUse`.
const JOINED_LATE: &str = "Commit StartReporting Commit Commit Scan PutToUse Carry Apply(Home)";

#[test]
fn with_all_rules_no_record_is_lost() {
    let states = search(1, None).unwrap();
    assert!(states > 100_000, "the search ended after only {states} states");
}

#[test]
fn places_read_before_the_subscription_miss_a_join_in_between() {
    let trace = format!(
        "{JOINED_LATE} ReadPlaces Apply(Home) Apply(Other) Apply(Other) Apply(Other) Arrive(Home) Arrive(Home) \
         Arrive(Other) Arrive(Other) Arrive(Other) Subscribe(Home) ReadPlaces Respond(Home)"
    );
    assert_needed(Rule::PlacesComeWithResponse, 0, Violation::RecordNeverArrives, &trace);
}

#[test]
fn places_read_only_once_miss_a_notice_that_was_lost_with_the_tail() {
    let trace = format!(
        "{JOINED_LATE} Apply(Other) Apply(Other) Apply(Other) Arrive(Other) Arrive(Other) Arrive(Other) \
         Subscribe(Home) Apply(Home) Respond(Home) LoseTail(Home) Subscribe(Home) Respond(Home)"
    );
    assert_needed(Rule::PlacesAreReadAgain, 1, Violation::RecordNeverArrives, &trace);
}

#[test]
fn a_notice_may_overtake_the_response() {
    let trace = format!(
        "{JOINED_LATE} Apply(Other) Apply(Other) Apply(Other) Arrive(Home) Arrive(Other) Arrive(Other) Arrive(Other) \
         Subscribe(Home) Apply(Home) Arrive(Home) Respond(Home)"
    );
    assert_needed(Rule::NewPlaceIsAddedInAnyStage, 0, Violation::RecordNeverArrives, &trace);
}

#[test]
fn a_resume_that_skips_the_home_shard_misses_later_places() {
    let trace = format!(
        "{JOINED_LATE} Apply(Other) Apply(Other) Apply(Other) Arrive(Home) Arrive(Other) Arrive(Other) Arrive(Other) \
         Subscribe(Home) Respond(Home) SwitchReplica(Home) Apply(Home) Apply(Home) Arrive(Home)"
    );
    assert_needed(Rule::HomeShardIsResumed, 1, Violation::RecordNeverArrives, &trace);
}

#[test]
fn a_new_place_that_starts_at_the_gateways_position_skips_the_join() {
    let trace = "Commit StartReporting Commit Scan PutToUse Carry Apply(Home) Apply(Other) Apply(Other) Arrive(Home) \
                 Arrive(Other) Arrive(Other) Subscribe(Home) Apply(Home) Respond(Home) Arrive(Home) Subscribe(Other) \
                 Respond(Other)";
    assert_needed(Rule::NewPlaceStartsAtBeginning, 0, Violation::CursorPassedRecord, trace);
}

#[test]
fn an_unfollowed_shard_may_already_hold_a_record_of_the_user() {
    let trace = "Commit StartReporting Commit Scan PutToUse Apply(Home) Apply(Other) Apply(Other) Arrive(Other) \
                 Arrive(Other) Subscribe(Home) Respond(Home)";
    assert_needed(Rule::UnfollowedShardKeepsPosition, 0, Violation::CursorPassedRecord, trace);
}

#[test]
fn a_scan_before_the_reporting_misses_a_join_in_between() {
    let trace = "Commit Scan Commit StartReporting PutToUse Apply(Home) Subscribe(Home) Respond(Home)";
    assert_needed(Rule::ReportingPrecedesScan, 0, Violation::OldConversationMissing, trace);
}

#[test]
fn an_index_that_is_used_before_the_backfill_is_applied_hides_old_conversations() {
    let trace = "Commit Commit StartReporting Scan PutToUse Apply(Home) Subscribe(Home) Respond(Home)";
    assert_needed(Rule::InUseFollowsBackfill, 0, Violation::OldConversationMissing, trace);
}

#[test]
fn a_cluster_wide_switch_lets_a_lagging_replica_hide_old_conversations() {
    let trace = "Commit Commit StartReporting Scan Carry PutToUse Subscribe(Home) Respond(Home)";
    assert_needed(Rule::InUseIsInHomeLog, 0, Violation::OldConversationMissing, trace);
}
