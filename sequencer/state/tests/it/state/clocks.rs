//! Log time and confirmed time under a clock that steps.

use logstore::id::{ShardId, TimeMs, UserId};
use proptest::prelude::*;
use skein_state::state::Rebuild;
use skein_state::{Command, GroupEdited, Level, Outcome, Refusal, Stored};

use super::log::{Cluster, Log, START_MS, edit, id_at, refused, send};

const MINUTE: u64 = 60_000;
const DAY: u64 = 24 * 60 * MINUTE;

impl Log {
    fn upgraded(mut self, level: Level) -> Log {
        self.upgrade(level);
        self.run_for(0);
        self
    }

    /// Lets time pass on both of the leader's clocks.
    fn run_for(&mut self, ms: u64) {
        self.now += ms;
        self.apply_after(Some(ms), &[Command::Probe]);
    }

    /// Steps the wall clock alone.
    fn set_clock(&mut self, ms: u64) {
        self.now = ms;
        self.run_for(0);
    }

    /// Log time and confirmed time.
    fn times(&self) -> [u64; 2] {
        [self.state.time().0, self.state.confirmed_time().0]
    }
}

fn new_log() -> Log {
    Log::new().upgraded(Level::SEVENTH)
}

#[test]
fn log_time_follows_a_corrected_clock_only_from_level_7() {
    for (level, expected) in [(Level::SIXTH, START_MS + 40 * DAY), (Level::SEVENTH, START_MS)] {
        let mut log = Log::new().upgraded(level);
        log.set_clock(START_MS + 40 * DAY);
        log.set_clock(START_MS);
        assert_eq!(log.times(), [expected; 2]);
    }
}

#[test]
fn downtime_is_confirmed_after_a_day_of_running_and_idle_time_at_once() {
    let mut log = new_log();
    log.run_for(40 * DAY);
    assert_eq!(log.times(), [log.now; 2]);
    log.set_clock(log.now + 40 * DAY);
    log.run_for(DAY - MINUTE);
    log.set_clock(log.now + 3 * DAY);
    assert_eq!(log.times(), [log.now, log.now - 43 * DAY], "one jump does not confirm another");
    log.run_for(MINUTE);
    assert_eq!(log.times(), [log.now, log.now - 3 * DAY]);
}

#[test]
fn a_jump_is_undone_at_once_even_after_it_was_confirmed() {
    let mut log = new_log();
    log.set_clock(START_MS + 40 * DAY);
    log.run_for(3 * DAY);
    log.set_clock(START_MS + 3 * DAY);
    assert_eq!(log.times(), [log.now; 2]);
}

#[test]
fn a_clock_that_is_behind_is_followed_only_if_it_stays_behind() {
    for (age, wait) in [(0, MINUTE), (9 * MINUTE, 9 * MINUTE), (100 * DAY, DAY)] {
        let mut log = new_log();
        log.run_for(age);
        log.set_clock(START_MS - 40 * DAY);
        log.run_for(wait - 1000);
        assert_eq!(log.times(), [START_MS + age; 2]);
        log.run_for(1000);
        assert_eq!(log.times(), [log.now; 2]);
    }
}

#[test]
fn a_clock_that_was_reset_to_1970_is_never_followed() {
    let mut log = new_log();
    log.set_clock(0);
    log.run_for(9 * DAY);
    assert_eq!(log.times(), [START_MS; 2]);
}

#[test]
fn order_and_retry_detection_survive_a_rewind() {
    let mut log = new_log();
    let group = log.group(1, &[1]);
    log.set_clock(START_MS + 40 * DAY);
    let (sealed, recent) = (id_at(log.now, 1), id_at(log.now + 3 * MINUTE, 2));
    log.stored(send(group, 1, sealed, "leaves the window"));
    log.seal_after(0);
    log.run_for(3 * MINUTE);
    let first = log.stored(send(group, 1, recent, "stays in the window"));
    log.set_clock(START_MS + 3 * MINUTE);
    assert_eq!(log.stored(send(group, 1, recent, "stays in the window")), Stored { duplicate: true, ..first });
    assert!(log.state.needs_look_up(sealed));

    log.run_for(MINUTE);
    let next = log.stored(send(group, 1, id_at(log.now, 3), "needs no lookup"));
    assert!(next.seq == first.seq.next() && next.server_msg_id > first.server_msg_id && next.time.0 == log.now);
    log.run_for(START_MS + 40 * DAY - log.now);
    assert!(log.state.needs_look_up(sealed), "its timestamp is current again");
}

#[test]
fn a_jump_removes_no_session() {
    let mut cluster = Cluster::new(1);
    let user = cluster.account("ann");
    let mut log = cluster.logs.remove(0).upgraded(Level::SEVENTH);
    let expires = TimeMs(START_MS + 30 * DAY);
    let open = |session| Command::OpenSession { user, session, refresh_hash: [1; 32], expires, password: None };
    let refresh = || Command::RotateSession { user, session: 1, presented: [1; 32], next: [2; 32], expires };
    log.one(open(1));
    log.set_clock(START_MS + 40 * DAY);
    assert_eq!([log.one(open(2)), log.one(refresh())], [Outcome::Session, refused(Refusal::SessionOver)]);
    log.set_clock(START_MS);
    assert_eq!(log.one(refresh()), Outcome::Session);
}

#[test]
fn a_jump_removes_no_mute() {
    let mut log = new_log();
    let group = log.group(1, &[1, 2, 3]);
    let mute =
        |user, now| edit(group, 1, GroupEdited::Muted { user: UserId(user), until: TimeMs(now + DAY) }, id_at(now, 1));
    log.stored(mute(2, log.now));
    log.set_clock(START_MS + 40 * DAY);
    log.stored(mute(3, log.now));
    log.set_clock(START_MS);
    assert_eq!(log.one(send(group, 2, id_at(log.now, 2), "hi")), refused(Refusal::Muted));
}

proptest! {
    /// Each step sets the clock ahead by some hours, or right, and then runs for some minutes.
    #[test]
    fn confirmed_time_never_passes_true_time(steps in prop::collection::vec((0..2000u64, 0..30u64), 1..40)) {
        let (mut log, mut true_time) = (new_log(), START_MS);
        log.state.keep_frozen();
        for (hours, minutes) in steps {
            log.set_clock(true_time + hours.saturating_sub(500) * 60 * MINUTE);
            log.run_for(minutes * MINUTE);
            true_time += minutes * MINUTE;
            prop_assert_eq!(log.times(), [log.now, true_time]);
        }
        log.seal_after(0);
        let mut rebuild = Rebuild::new(ShardId(1));
        for (key, value) in log.state.frozen(1).unwrap().delta() {
            rebuild.add(&key, value.as_deref()).unwrap();
        }
        let (rebuilt, replayed) = (rebuild.finish().unwrap(), log.replayed());
        prop_assert_eq!([rebuilt.own_row(), replayed.own_row()], [log.state.own_row(); 2]);
    }
}
