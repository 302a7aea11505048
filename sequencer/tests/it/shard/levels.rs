//! Enforcement of the format level on a running shard.

use std::sync::{Arc, mpsc};

use logstore::id::{LogId, LogIndex, TimeMs};
use logstore::{Entry, EntryKind, Journal, JournalOptions};
use sequencer::{
    Batch, Command, Error, Level, Outcome, Proposal, Refusal, Sequencer, SequencerOptions, Shard, SystemClock,
};
use skein_test_support::within_timeout;

use crate::world::{World, options};

fn one_shard() -> SequencerOptions {
    SequencerOptions { shards: 1, ..options() }
}

/// A command that needs level 2.
pub fn level_2_command() -> Command {
    let command = Command::Level(Level(3));
    assert_eq!(command.level(), Level::SECOND);
    command
}

async fn entries_after(shard: &Shard, after: LogIndex) -> Vec<Entry> {
    shard.entries(after, shard.applied(), 1 << 20).await.unwrap()
}

#[tokio::test]
async fn a_command_above_the_level_is_refused_before_the_append() {
    let world = World::new(one_shard()).await;
    let shard = &world.sequencer.shards()[0];
    let before = world.journal.last_index(shard.id());
    assert_eq!(shard.execute(level_2_command()).await, Ok(Outcome::Refused(Refusal::NeedsUpgrade)));
    assert_eq!(world.journal.last_index(shard.id()), before);
    let unknown = world.sequencer.upgrade_shard_formats(Level(Level::NEWEST.0 + 1)).await;
    assert!(matches!(unknown, Err(Error::UnknownLevel(_))), "{unknown:?}");
    assert_eq!(world.sequencer.level(), Level::FIRST);
    world.stop().await;
}

#[tokio::test]
async fn a_format_level_upgrade_gets_its_own_log_entry() {
    let world = World::new(one_shard()).await;
    let shard = &world.sequencer.shards()[0];
    let (before, raise) = (shard.applied(), Command::Level(Level::SECOND));
    let (done, answered) = tokio::sync::oneshot::channel();
    let commands = vec![Command::Probe, Command::Probe, raise.clone(), Command::Probe];
    shard.propose(Proposal { commands, pipeline: Vec::new(), reply: Box::new(|results| drop(done.send(results))) });
    assert_eq!(answered.await.unwrap(), vec![Ok(Outcome::Done); 4]);
    let entries = entries_after(shard, before).await;
    let batches: Vec<_> = entries.iter().map(|entry| Batch::decode(&entry.payload).unwrap().commands).collect();
    assert_eq!(batches, [vec![Command::Probe; 2], vec![raise], vec![Command::Probe]]);
    world.stop().await;
}

#[tokio::test]
async fn the_level_survives_restarts_before_and_after_a_seal() {
    let mut world = World::new(options()).await;
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    for _ in 0..3 {
        world = world.restart().await;
        assert_eq!(world.sequencer.level(), Level::NEWEST);
        for shard in world.sequencer.shards() {
            shard.seal().await.unwrap();
        }
    }
    world.stop().await;
}

#[tokio::test]
async fn at_level_2_a_replica_stops_at_an_unknown_command_and_names_the_entry() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::in_dir(dir.path(), one_shard()).await;
    world.sequencer.upgrade_shard_formats(Level::SECOND).await.unwrap();
    let shard = world.sequencer.shards()[0].clone();
    let last = entries_after(&shard, LogIndex(0)).await.pop().unwrap().id;
    world.stop().await;

    let journal_options = JournalOptions { file_bytes: 4 << 20, ..JournalOptions::default() };
    let journal = Journal::open(logstore::io::real(dir.path()), journal_options, Box::new(|_| {})).unwrap();
    let mut payload = Batch { time: TimeMs(1), commands: vec![Command::Probe] }.encode().to_vec();
    payload[16] = 250;
    let id = LogId { index: last.index.next(), ..last };
    let (done, synced) = mpsc::channel();
    let entries = vec![Entry { id, kind: EntryKind::Normal, payload: payload.into() }];
    journal.append(shard.id(), entries, Box::new(move |result| drop(done.send(result))));
    synced.recv().unwrap().unwrap();

    let opening = Sequencer::open(one_shard(), journal.clone(), Arc::new(SystemClock));
    let refused = within_timeout("the node to start or fail", opening).await.err().unwrap().to_string();
    assert!(refused.contains("install a newer skein") && refused.contains(&format!("entry {}", id.index)), "{refused}");
    journal.close();
}
