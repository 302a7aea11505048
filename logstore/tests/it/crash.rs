//! Simulates a power cut at every disk operation of a journal, with different unsynced data surviving each time.
//! Everything acknowledged must be recovered, and a crash is never reported as corruption.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::id::{LogId, ShardId};
use logstore::io::Disk;
use logstore::io::faulty::{FaultyDisk, Survives};
use logstore::{Entry, Journal, JournalOptions, Vote};
use skein_test_support::TIMEOUT;

use crate::support::{append, entries, id, open, purge, read_all, small, truncate_after, vote};

/// The expected contents of one shard.
#[derive(Clone, Debug, Default, PartialEq)]
struct ShardModel {
    vote: Option<Vec<u8>>,
    purged: Option<LogId>,
    last: Option<LogId>,
    entries: BTreeMap<u64, Entry>,
}

type ModelsByShard = BTreeMap<u16, ShardModel>;

#[derive(Clone, Debug)]
enum Action {
    Append { shard: u16, count: u64, term: u64, payload_bytes: usize },
    Vote { shard: u16, vote: u8 },
    Truncate { shard: u16, back: u64 },
    Purge { shard: u16, keep: u64 },
}

impl Action {
    fn shard(&self) -> u16 {
        match self {
            Action::Append { shard, .. } | Action::Vote { shard, .. } => *shard,
            Action::Truncate { shard, .. } | Action::Purge { shard, .. } => *shard,
        }
    }

    /// Applies the action to the journal and, whatever the result, to the model.
    fn run(&self, journal: &Journal, models: &mut ModelsByShard) -> std::io::Result<()> {
        let shard = self.shard();
        let model = models.entry(shard).or_default();
        let next = model.last.map_or(1, |last| last.index.0 + 1);
        match self {
            Action::Append { count, term, payload_bytes, .. } => {
                let list = entries(shard, next..next + count, *term, *payload_bytes);
                model.last = list.last().map(|entry| entry.id);
                model.entries.extend(list.iter().map(|entry| (entry.id.index.0, entry.clone())));
                append(journal, shard, list)
            }
            Action::Vote { vote: value, .. } => {
                model.vote = Some(vec![*value; 20]);
                vote(journal, shard, &[*value; 20])
            }
            Action::Truncate { back, .. } => {
                let at = (next - 1).saturating_sub(*back);
                let last = model.entries.get(&at).map(|entry| entry.id).or(model.purged);
                model.entries.retain(|index, _| *index <= last.map_or(0, |last| last.index.0));
                model.last = last;
                truncate_after(journal, shard, last)
            }
            Action::Purge { keep, .. } => {
                let Some(upto) = model.entries.get(&(next - 1).saturating_sub(*keep)).map(|entry| entry.id) else {
                    return Ok(());
                };
                model.purged = Some(upto);
                model.entries.retain(|index, _| *index > upto.index.0);
                purge(journal, shard, upto)
            }
        }
    }
}

/// Reads each shard's contents from the journal, in a form that can be compared with the expected contents.
fn read_shard_models(journal: &Journal) -> ModelsByShard {
    let model = |shard: ShardId| {
        let log = journal.shard_log(shard);
        let first = log.purged.map_or(1, |purged| purged.index.0 + 1);
        let held = read_all(journal, shard.0, first..log.last.map_or(0, |last| last.index.0) + 1).unwrap();
        let entries = held.into_iter().map(|entry| (entry.id.index.0, entry)).collect();
        let vote = log.vote.map(|Vote(bytes)| bytes.to_vec());
        (shard.0, ShardModel { vote, purged: log.purged, last: log.last, entries })
    };
    non_empty_models(&journal.shards().into_iter().map(model).collect())
}

fn sample_actions() -> Vec<Action> {
    let mut acts = vec![Action::Vote { shard: 4, vote: 77 }];
    for round in 0..6_u64 {
        acts.push(Action::Vote { shard: 1, vote: round as u8 });
        acts.push(Action::Append { shard: 1, count: 5, term: round + 1, payload_bytes: 2500 });
        acts.push(Action::Append { shard: 2, count: 3, term: round + 1, payload_bytes: 1800 });
        acts.push(Action::Truncate { shard: 1, back: 2 });
        acts.push(Action::Append { shard: 1, count: 4, term: round + 2, payload_bytes: 2400 });
        acts.push(Action::Vote { shard: 3, vote: round as u8 });
        acts.push(Action::Purge { shard: 1, keep: 6 });
        acts.push(Action::Purge { shard: 2, keep: 1 });
    }
    acts
}

/// Runs the actions until one fails. Returns the expected states before and after the failed action.
fn run_until_failure(
    disk: &Arc<dyn Disk>,
    options: JournalOptions,
    acts: &[Action],
    mut models: ModelsByShard,
) -> (ModelsByShard, ModelsByShard) {
    let Ok(journal) = open(disk, options) else { return (models.clone(), models) };
    for act in acts {
        let before = models.clone();
        if act.run(&journal, &mut models).is_err() {
            return (before, models);
        }
    }
    (models.clone(), models)
}

/// Returns the models of the shards that have any data.
fn non_empty_models(models: &ModelsByShard) -> ModelsByShard {
    let known = models.iter().filter(|(_, model)| **model != ShardModel::default());
    known.map(|(shard, model)| (*shard, model.clone())).collect()
}

fn crash_modes() -> Vec<Survives> {
    let torn = [1, 63, 64, 500, 4096, 4097, 9000].map(Survives::Prefix);
    let sectors = (0..6).map(Survives::Sectors);
    [Survives::Nothing, Survives::Everything].into_iter().chain(torn).chain(sectors).collect()
}

fn options() -> JournalOptions {
    // Use a long timeout, so that only a clean shutdown syncs the proof block (an empty block that marks the previous
    // block as durable). A timer would make the sequence of disk operations nondeterministic.
    JournalOptions { reserve_files: 1, proof_after: TIMEOUT, ..small() }
}

/// Actions in which shard 9 is never fully purged while the other shards fill many files. Its entries are therefore
/// copied forward, and some of them are truncated and replaced meanwhile.
fn actions_with_an_unpurged_shard() -> Vec<Action> {
    let mut acts = vec![Action::Vote { shard: 9, vote: 77 }];
    acts.push(Action::Append { shard: 9, count: 7, term: 1, payload_bytes: 1500 });
    for round in 0..10_u64 {
        // Keep each append smaller than a block, because larger appends become durable in parts.
        acts.push(Action::Append { shard: 1, count: 8, term: round + 1, payload_bytes: 1800 });
        acts.push(Action::Append { shard: 2, count: 4, term: round + 1, payload_bytes: 1800 });
        if round % 3 == 1 {
            acts.push(Action::Truncate { shard: 9, back: 2 });
            acts.push(Action::Append { shard: 9, count: 2, term: round + 1, payload_bytes: 1400 });
        }
        if round == 7 {
            acts.push(Action::Purge { shard: 9, keep: 4 });
        }
        acts.push(Action::Purge { shard: 1, keep: 1 });
        acts.push(Action::Purge { shard: 2, keep: 1 });
    }
    acts
}

#[test]
fn the_journal_survives_power_loss_at_every_step() {
    cut_power_at_every_step(&sample_actions(), options);
}

#[test]
fn the_journal_survives_power_loss_at_every_step_of_copying_entries_forward() {
    let options = || JournalOptions { held_files_max: 2, ..options() };
    let (disk, acts) = (FaultyDisk::new(), actions_with_an_unpurged_shard());
    let (journal, mut models) = (open(&disk.handle(), options()).unwrap(), ModelsByShard::new());
    acts.iter().for_each(|act| act.run(&journal, &mut models).unwrap());
    let usage = journal.usage();
    assert!(usage.copied_bytes > 2 * 7 * 1500 && usage.files <= 4, "{usage:?}");
    cut_power_at_every_step(&acts, options);
}

fn cut_power_at_every_step(acts: &[Action], options: impl Fn() -> JournalOptions) {
    let whole = FaultyDisk::new();
    run_until_failure(&whole.handle(), options(), acts, ModelsByShard::new());
    let steps = whole.steps();
    assert!(steps > 100, "files begin, end and are recycled: {steps} steps");
    for step in 0..=steps {
        let disk = FaultyDisk::new();
        disk.power_off_after(step);
        let (before, after) = run_until_failure(&disk.handle(), options(), acts, ModelsByShard::new());
        for survives in crash_modes() {
            let crashed = disk.crash(survives);
            let journal = open(&crashed.handle(), options())
                .unwrap_or_else(|error| panic!("step {step}, {survives:?}: a crash taken for damage: {error}"));
            let found = read_shard_models(&journal);
            assert!(
                found == non_empty_models(&before) || found == non_empty_models(&after),
                "step {step}, {survives:?}: neither the acknowledged state nor the one asked for"
            );
        }
    }
}

#[test]
fn the_journal_recovers_after_each_of_many_crashes() {
    crash_repeatedly(&sample_actions(), options);
}

#[test]
fn the_journal_recovers_after_each_of_many_crashes_during_copy_forward() {
    crash_repeatedly(&actions_with_an_unpurged_shard()[2..], || JournalOptions { held_files_max: 2, ..options() });
}

fn crash_repeatedly(acts: &[Action], options: impl Fn() -> JournalOptions) {
    let (mut disk, mut found) = (FaultyDisk::new(), ModelsByShard::new());
    for round in 0..80_u64 {
        disk.power_off_after(2 + round * 7 % 31);
        let (before, after) = run_until_failure(&disk.handle(), options(), acts, found);
        disk = disk.crash(Survives::Sectors(round));
        let journal = open(&disk.handle(), options()).unwrap_or_else(|error| panic!("round {round}: {error}"));
        found = read_shard_models(&journal);
        assert!(found == non_empty_models(&before) || found == non_empty_models(&after), "round {round}: {found:?}");
    }
}

#[test]
fn recovery_syncs_data_that_a_crashed_process_left_in_the_page_cache() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), options()).unwrap();
    append(&journal, 1, entries(1, 1..3, 1, 100)).unwrap();
    disk.hold_syncs();
    journal.append(ShardId(1), entries(1, 3..5, 1, 100), Box::new(|_| {}));
    assert!(disk.wait_for_held_sync(TIMEOUT));
    // Only the process crashes, so the next process reads unsynced data from the page cache.
    let machine = disk.clone_unsynced();
    disk.release_syncs();
    let next = open(&machine.handle(), options()).unwrap();
    assert_eq!(next.shard_log(ShardId(1)).last, Some(id(4, 1)));
    let after = machine.crash(Survives::Nothing);
    let last = open(&after.handle(), options()).unwrap();
    assert_eq!(read_all(&last, 1, 1..5).unwrap(), entries(1, 1..5, 1, 100));
}
