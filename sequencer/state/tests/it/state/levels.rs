//! Enforcement of the format level when entries are applied.

use bytes::Bytes;
use logstore::id::{LogIndex, ShardId, TimeMs};
use skein_state::state::engine::row::Row;
use skein_state::state::{Key, OwnRow, ShardRow};
use skein_state::{Batch, Command, Level, Outcome, Refusal};

use super::log::{Log, START_MS};

const RAISE_TO_LEVEL_2: Command = Command::Level(Level::SECOND);

fn encode_entry(command: Command) -> Bytes {
    Batch { time: TimeMs(START_MS), commands: vec![command] }.encode()
}

/// Builds a log entry with a command kind that no release defines.
fn entry_with_unknown_command() -> Bytes {
    let mut bytes = encode_entry(Command::Probe).to_vec();
    bytes[16] = 250;
    bytes.into()
}

#[test]
fn a_format_level_upgrade_raises_the_level_and_is_idempotent() {
    let mut log = Log::new();
    assert_eq!(log.state.level(), Level::FIRST);
    for _ in 0..2 {
        assert_eq!(log.one(RAISE_TO_LEVEL_2), Outcome::Done);
        assert_eq!(log.state.level(), Level::SECOND);
    }
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn a_level_command_that_shares_its_entry_is_refused() {
    let mut log = Log::new();
    assert_eq!(
        log.apply(&[Command::Probe, RAISE_TO_LEVEL_2]).outcomes,
        [Outcome::Done, Outcome::Refused(Refusal::Malformed)]
    );
    assert_eq!(log.state.level(), Level::FIRST);
}

#[test]
fn the_format_level_is_part_of_the_state_digest() {
    let (mut raised, mut other) = (Log::new(), Log::new());
    raised.one(RAISE_TO_LEVEL_2);
    other.one(Command::Probe);
    assert_ne!(raised.state.digest(), other.state.digest());
}

#[test]
fn an_unknown_command_is_skipped_at_level_1() {
    let mut log = Log::new();
    let applied = log.state.try_apply(LogIndex(2), &entry_with_unknown_command()).unwrap();
    assert_eq!((applied.outcomes, log.state.applied()), (vec![Outcome::Refused(Refusal::Malformed)], LogIndex(2)));
}

#[test]
fn an_unknown_command_or_level_is_an_error_at_level_2_and_changes_nothing() {
    let mut log = Log::new();
    log.one(RAISE_TO_LEVEL_2);
    let before = log.state.digest();
    for payload in [entry_with_unknown_command(), encode_entry(Command::Level(Level(Level::NEWEST.0 + 1)))] {
        let malformed = log.state.try_apply(LogIndex(3), &payload).unwrap_err();
        assert!(malformed.what.contains("a known"), "{malformed:?}");
        assert_eq!((log.state.applied(), log.state.digest()), (LogIndex(2), before));
    }
}

#[test]
fn a_level_command_has_the_documented_bytes() {
    assert_eq!(encode_entry(RAISE_TO_LEVEL_2)[16..], [19, 0, 0, 0, 2, 0, 0, 0, 2, 0]);
    assert_eq!(Batch::decode(&encode_entry(RAISE_TO_LEVEL_2)).unwrap().commands, [RAISE_TO_LEVEL_2]);
    assert!(Batch::decode(&encode_entry(Command::Level(Level::FIRST))).is_err());
}

#[test]
fn the_shard_row_encodes_its_format_level_only_above_level_1() {
    let row = |level| {
        let mut own = OwnRow::new(ShardId(1));
        own.level = level;
        Row::Shard(Box::new(ShardRow { applied: LogIndex(1), generation: 1, own, floor: None, window: Vec::new() }))
    };
    let (first, second) = (row(Level::FIRST).encode(), row(Level::SECOND).encode());
    assert_eq!(first[0], 1);
    assert_eq!(second, [&[5, 2, 0], &first[..]].concat());
    assert_eq!(Row::decode(&Key::Shard, &second), Ok(row(Level::SECOND)));
    for level in [0, 1, Level::NEWEST.0 as u8 + 1] {
        assert!(Row::decode(&Key::Shard, &[&[5, level, 0], &first[..]].concat()).is_err(), "level {level}");
    }
    assert!(Row::decode(&Key::Figures, &second).is_err());
}
