//! Recoveries on several nodes, which are interrupted at every request and at every write.

use std::sync::Weak;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;

use super::*;
use crate::restore::bootstrap::Planted;
use crate::restore::survivor::files::{shards_with_segments, stored_manifest};
use crate::restore::survivor::in_place::{Description, Host, Link, Network, Participant, Plan, Recovery};
use crate::{JoinError, Level, Result, SplitStep};

/// What a node stores besides its replicas.
#[derive(Default)]
struct Files {
    about: Description,
    progress: Option<Vec<u8>>,
    is_released: bool,
}

impl Host for Arc<Mutex<Files>> {
    fn describe(&self) -> Result<Description> {
        Ok(self.lock().about.clone())
    }

    fn store(&self, progress: &[u8]) -> Result<()> {
        self.lock().progress = Some(progress.to_vec());
        Ok(())
    }

    fn install(&self, plan: &Plan, node: NodeId, _: &[Planted]) -> Result<()> {
        let about = &mut self.lock().about;
        (about.node, about.history) = (Some(node), Some(plan.history));
        Ok(())
    }

    fn release(&self) -> Result<()> {
        let mut files = self.lock();
        (files.progress, files.is_released) = (None, true);
        Ok(())
    }
}

/// Two survivors and an empty node. Their addresses are their positions.
struct Nodes {
    disks: [FaultyDisk; 3],
    files: [Arc<Mutex<Files>>; 3],
}

struct Running {
    participants: Vec<Participant>,
    requests_left: AtomicI64,
}

impl Network for Weak<Running> {
    fn link(&self, address: &str, _: Option<NodeId>) -> Result<Link> {
        let (running, position) = (self.upgrade().unwrap(), address.parse::<usize>().unwrap());
        Ok(Arc::new(move |request| match running.requests_left.fetch_sub(1, Ordering::Relaxed) {
            ..=0 => Err(JoinError::Refused("killed".into())),
            _ => running.participants[position].answer(&request).map_err(|why| JoinError::Refused(why.to_string())),
        }))
    }
}

impl Nodes {
    fn new(survivors: &[FaultyDisk; 2]) -> Nodes {
        let [first, second] = survivors.each_ref().map(|disk| disk.crash(Survives::Everything));
        let files = [("0", Some(SURVIVOR)), ("1", Some(NodeId(4))), ("2", None)].map(|(address, node)| {
            let (address, history) = (address.to_owned(), node.map(|_| HistoryId(7)));
            let about = Description { node, history, address, free_bytes: u64::MAX, ..Description::default() };
            Arc::new(Mutex::new(Files { about, ..Files::default() }))
        });
        Nodes { disks: [first, second, FaultyDisk::new()], files }
    }

    fn start(&self, requests: i64) -> Arc<Running> {
        Arc::new_cyclic(|network: &Weak<Running>| {
            let start = |(disk, files): (&FaultyDisk, &Arc<Mutex<Files>>)| {
                let stored = files.lock().progress.clone();
                Participant::new(disk.handle(), Box::new(files.clone()), Arc::new(network.clone()), stored.as_deref())
            };
            let participants = self.disks.iter().zip(&self.files).map(start).collect::<Result<_>>().unwrap();
            Running { participants, requests_left: requests.into() }
        })
    }

    fn recover(&self, requests: i64) -> Result<()> {
        let recovery = connect(&self.start(requests))?;
        let plan = match recovery.interrupted() {
            Some(plan) => plan.clone(),
            None => recovery.propose(NEW_HISTORY)?.plan,
        };
        carry_out(&recovery, &plan)
    }

    fn resume_after_power_cut(&mut self) {
        self.disks = self.disks.each_ref().map(|disk| disk.crash(Survives::Nothing));
        if self.files.iter().any(|files| files.lock().is_released) {
            self.assert_recovered(&LIVE);
        }
        self.recover(i64::MAX).unwrap();
        assert!(self.files.iter().all(|files| files.lock().is_released));
        self.assert_recovered(&LIVE);
    }

    fn assert_recovered(&self, live: &[ShardId]) {
        let disks = self.disks.each_ref().map(FaultyDisk::handle);
        for (disk, files) in disks.iter().zip(&self.files) {
            assert_eq!(files.lock().about.history, Some(NEW_HISTORY));
            assert_eq!(shards_with_segments(disk).unwrap(), live);
            assert_eq!(causality::check(&open_all_segments(disk, live).unwrap()).unwrap(), []);
            for shard in live {
                assert_eq!(stored_manifest(disk, *shard).unwrap(), stored_manifest(&disks[0], *shard).unwrap());
            }
        }
        assert_shards_agree(&disks[2], live);
    }
}

/// The shards after the split of shard 0.
const LIVE: [ShardId; 3] = [ShardId(1), ShardId(2), ShardId(3)];
const NAMES: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];

fn connect(running: &Arc<Running>) -> Result<Recovery> {
    Recovery::connect(&Arc::downgrade(running), &["0", "1", "2"].map(String::from))
}

fn carry_out(recovery: &Recovery, plan: &Plan) -> Result<()> {
    recovery.carry_out(plan, |name| vec![name.to_owned()], &|_| {})
}

fn names_of_shard_1() -> impl Iterator<Item = &'static str> {
    NAMES.into_iter().filter(|name| crate::ShardTable::even(2).owner(name_home(name).bucket()) == ShardId(1))
}

/// One node has shard 0, which has an erasure and may have retired. The other has shard 1, which knows of neither, and
/// has registrations waiting for shard 0.
fn survivors(has_retired: bool) -> [FaultyDisk; 2] {
    let retire = Command::Split(SplitStep::Retire { number: 1, epoch: 2, nodes: vec![SURVIVOR] });
    let upgrades = Level::FIRST.steps_to(Level::NINTH).map(Command::Level);
    let claim = |name: &str| {
        let seed = AccountSeed { password_phc: String::new() };
        Command::ClaimName { name: name.into(), looks: vec![name.into()], seed, request: ClientMsgId(1) }
    };
    let of_parent = upgrades.chain(has_retired.then_some(retire)).chain([Command::Probe]).collect();
    [(SHARDS[0], of_parent), (SHARDS[1], names_of_shard_1().map(claim).collect::<Vec<_>>())].map(|(shard, commands)| {
        let disk = disk_with_replicas(&[shard], Term(2), 0);
        let options = JournalOptions { file_bytes: 64 << 10, ..JournalOptions::default() };
        let journal = Journal::open(disk.handle(), options, Box::new(|_| {})).unwrap();
        let entries = (5..).zip(commands).map(|(index, command)| Entry {
            id: LogId { term: Term(2), leader: NodeId(0), index: LogIndex(index) },
            kind: EntryKind::Normal,
            payload: Batch { time: NOW, commands: vec![command] }.encode(),
        });
        wait_until_durable(|done| journal.append(shard, entries.collect(), done)).unwrap();
        journal.close();
        disk
    })
}

/// Every shard has the same table and the erasure, and every registration is finished.
fn assert_shards_agree(disk: &Arc<dyn Disk>, live: &[ShardId]) {
    for shard in live {
        let own = new_history::shard_metadata(disk, *shard).unwrap();
        assert_eq!((own.history, Vec::from_iter(own.shard_table().live())), (Some(NEW_HISTORY), live.to_vec()));
        let erased = erasure::erasures_recorded_in_segments(&open_segments(disk, *shard).unwrap()).unwrap();
        assert!(erased.contains_key(&ERASED_USER), "shard {shard}");
    }
    let table = new_history::shard_metadata(disk, live[0]).unwrap().shard_table();
    let load = |shard, key| SealedRows::new(open_segments(disk, shard).unwrap(), 0).load(&key).unwrap();
    let homes = Vec::from_iter(names_of_shard_1().map(|name| {
        let Some(Row::Name(row)) = load(ShardId(1), Key::Name(name.into())) else { panic!("{name} is lost") };
        let home = table.owner(ConversationId::system(row.user).bucket());
        assert!(row.confirmed && load(home, Key::User(row.user)).is_some(), "{name}");
        home
    }));
    assert!(homes.iter().any(|home| *home != ShardId(1)), "some registration must cross shards");
}

#[test]
fn a_recovery_in_the_middle_of_a_split_resumes_after_any_request() {
    let survivors = survivors(true);
    for requests in 0.. {
        let mut nodes = Nodes::new(&survivors);
        if nodes.recover(requests).is_ok() {
            return nodes.assert_recovered(&LIVE);
        }
        nodes.resume_after_power_cut();
    }
}

#[test]
fn a_recovery_in_the_middle_of_a_split_resumes_after_a_power_cut_on_the_parents_node() {
    let survivors = survivors(true);
    for steps in (0..).step_by(5) {
        let mut nodes = Nodes::new(&survivors);
        nodes.disks[0].power_off_after(steps);
        if nodes.recover(i64::MAX).is_ok() {
            return assert!(steps > 0);
        }
        nodes.resume_after_power_cut();
    }
}

#[test]
fn a_recovery_onto_one_node_finishes_a_split_despite_a_power_cut() {
    let [before, other] = survivors(true);
    let others = [(NodeId(4), other.handle())];
    for steps in (0..).step_by(3) {
        let disk = before.crash(Survives::Everything);
        disk.power_off_after(steps);
        let is_complete = recover_with(&disk.handle(), &others, NEW_HISTORY, SURVIVOR).is_ok();
        let disk = disk.crash(if steps % 2 == 0 { Survives::Everything } else { Survives::Nothing }).handle();
        let mut recovered = recover_with(&disk, &others, NEW_HISTORY, SURVIVOR).unwrap();
        reconcile_names(&disk, &mut recovered, |name| vec![name.to_owned()]).unwrap();
        assert_shards_agree(&disk, &LIVE);
        if is_complete {
            return;
        }
    }
}

#[test]
fn the_copies_of_a_split_that_has_not_retired_its_parent_are_dropped() {
    let nodes = Nodes::new(&survivors(false));
    let (disk, table) = (nodes.disks[0].handle(), crate::ShardTable::even(2).after_split(SHARDS[0]).unwrap());
    let child = crate::store::filter::Child::new(ShardId(2), &table).unwrap();
    child.copy_all(&open_segments(&disk, SHARDS[0]).unwrap(), &disk).unwrap();
    disk.create("segments/00002/COPIES").unwrap();
    assert!(connect(&nodes.start(i64::MAX)).unwrap().propose(NEW_HISTORY).unwrap().report.unreadable.is_empty());
    nodes.recover(i64::MAX).unwrap();
    nodes.assert_recovered(&SHARDS);
}

#[test]
fn a_disk_that_is_lost_during_the_recovery_can_be_replaced_unless_it_is_a_source() {
    for lost in [2, 1] {
        let mut nodes = Nodes::new(&survivors(true));
        nodes.disks[2].power_off_after(8);
        nodes.recover(i64::MAX).unwrap_err();
        nodes.disks[lost] = FaultyDisk::new();
        let about = Description { address: lost.to_string(), ..Description::default() };
        *nodes.files[lost].lock() = Files { about, ..Files::default() };
        match lost {
            2 => nodes.resume_after_power_cut(),
            _ => assert!(nodes.recover(i64::MAX).unwrap_err().to_string().contains("no longer has the data directory")),
        }
    }
}

#[test]
fn a_rival_coordinator_a_full_disk_and_a_foreign_node_are_refused_before_anything_changes() {
    let nodes = Nodes::new(&survivors(true));
    let (steps, running) = (nodes.disks.each_ref().map(FaultyDisk::steps), nodes.start(i64::MAX));
    let [first, second] = [(); 2].map(|()| connect(&running).unwrap());
    let [plan, _] = [&first, &second].map(|recovery| recovery.propose(NEW_HISTORY).unwrap().plan);
    assert!(carry_out(&first, &plan).unwrap_err().to_string().contains("has taken over"));
    nodes.files[2].lock().about.free_bytes = 0;
    assert!(nodes.recover(i64::MAX).unwrap_err().to_string().contains("more disk space"));
    nodes.files[1].lock().about.history = Some(HistoryId(9));
    assert!(nodes.recover(i64::MAX).unwrap_err().to_string().contains("different clusters"));
    assert_eq!(nodes.disks.each_ref().map(FaultyDisk::steps), steps);
    assert!(nodes.files.iter().all(|files| files.lock().progress.is_none()));
}

#[test]
fn a_recovery_starts_over_after_losing_a_source_at_any_stage() {
    let [parent, _] = survivors(true);
    let survivors = [parent, disk_with_replicas(&SHARDS, Term(2), 0)];
    for requests in (0..).step_by(3) {
        let nodes = Nodes::new(&survivors);
        if nodes.recover(requests).is_ok() || nodes.files.iter().any(|files| files.lock().is_released) {
            return;
        }
        let running = nodes.start(i64::MAX);
        let recovery = Recovery::start_over(&Arc::downgrade(&running), &["1", "2"].map(String::from)).unwrap();
        let plan = recovery.propose(HistoryId(9)).unwrap_or_else(|error| panic!("after {requests}: {error}")).plan;
        carry_out(&recovery, &plan).unwrap();
        let (disk, live) = (nodes.disks[2].handle(), Vec::from_iter(plan.table.live()));
        assert_eq!(causality::check(&open_all_segments(&disk, &live).unwrap()).unwrap(), []);
        for own in live.iter().map(|shard| new_history::shard_metadata(&disk, *shard).unwrap()) {
            assert_eq!((own.history, &own.shard_table()), (Some(HistoryId(9)), &plan.table));
        }
    }
}

#[test]
fn a_corrupt_replica_never_replaces_an_intact_one() {
    let nodes = Nodes::new(&[1, 0].map(|blanks| disk_with_replicas(&SHARDS, Term(2), blanks)));
    let newer = nodes.disks[0].handle();
    let oldest = stored_manifest(&newer, SHARDS[1]).unwrap().segments()[0].clone();
    newer.open(&oldest.path()).unwrap().write_at(&[0xa5; 8], oldest.file_bytes / 4).unwrap();
    let report = connect(&nodes.start(i64::MAX)).unwrap().propose(NEW_HISTORY).unwrap().report;
    assert_eq!((report.logs[1].taken_from, report.unreadable.len()), (Some(NodeId(4)), 1));
    nodes.recover(i64::MAX).unwrap();
    nodes.disks.iter().for_each(|disk| open_segments(&disk.handle(), SHARDS[1]).unwrap().verify().unwrap());
}
