//! Tests the proposer's queue while the proposer task is idle.

use futures::FutureExt;

use super::*;

fn idle_proposer() -> Arc<Proposer> {
    let limits = ProposerLimits {
        entry_bytes_max: 1 << 10,
        entries_in_flight: 2,
        queue_commands_max: 10,
        queue_bytes_max: 1 << 10,
        unsealed_bytes_max: u64::MAX,
    };
    let proposer = Proposer::new(limits, Arc::default());
    proposer.idle.store(true, Ordering::SeqCst);
    proposer
}

#[test]
fn closed_connections_do_not_pile_up_at_an_idle_shard() {
    let proposer = idle_proposer();
    let is_woken = || !proposer.idle.load(Ordering::SeqCst);
    for connection in 1..PENDING_EVENTS_MAX as u64 {
        proposer.forget(ConnectionId(connection));
    }
    assert!(!is_woken(), "one by one they are not worth it");
    proposer.forget(ConnectionId(PENDING_EVENTS_MAX as u64));
    assert!(is_woken(), "its task takes them all");
}

#[test]
fn a_finished_entry_wakes_the_task_only_if_it_has_work() {
    let proposer = idle_proposer();
    let is_woken = || proposer.wake.notified().now_or_never().is_some();
    proposer.in_flight.store(2, Ordering::SeqCst);
    proposer.finish_entry();
    assert!(!is_woken());

    proposer.notify_task([ProposerEvent::Closed(ConnectionId(1))]);
    assert!(is_woken(), "an event may release commands");

    proposer.idle.store(false, Ordering::SeqCst);
    proposer.finish_entry();
    assert!(is_woken(), "the task may be waiting for room");
}
