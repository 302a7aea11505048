//! Recoveries of a node whose two shards' logs end at different moments, in the middle of a membership change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use logstore::id::{
    ClientMsgId, ConversationId, HistoryId, LogId, LogIndex, NodeId, ReplicaId, ShardId, Term, TimeMs, UserId,
};
use logstore::io::Disk;
use logstore::io::faulty::{FaultyDisk, Survives};
use logstore::{Entry, EntryKind, Journal, JournalOptions};
use openraft::BasicNode;

use super::local::may_lack_erasure;
use super::*;
use crate::raft::membership::encode_membership;
use crate::raft::types::RaftMembership;
use crate::restore::bootstrap::{self, NewShards, wait_until_durable};
use crate::restore::new_history::{self, open_all_segments, open_segments};
use crate::restore::{causality, erasure};
use crate::shard::ReplayedShard;
use crate::state::{ErasedRow, Key, StateSource, name_home};
use crate::store::{Row, SealedRows};
use crate::{AccountSeed, Batch, Command, Effect, Error};

mod in_place;

const SURVIVOR: NodeId = NodeId(2);
const NEW_HISTORY: HistoryId = HistoryId(8);
const ERASED_USER: UserId = UserId(5);
const NOW: TimeMs = TimeMs(1_800_000_000_000);
const SHARDS: [ShardId; 2] = [ShardId(0), ShardId(1)];

/// Shard 0 has an erasure that shard 1 lacks, and shard 1 has applied an effect that shard 0 has not sent. None of
/// these entries is known to be committed.
fn survivor_disk() -> FaultyDisk {
    disk_with_replicas(&SHARDS, Term(2), 0)
}

/// Like [`survivor_disk`], but with only the shards in `held`. The logs end with `blanks` empty entries.
fn disk_with_replicas(held: &[ShardId], term: Term, blanks: u64) -> FaultyDisk {
    let disk = FaultyDisk::new();
    let (last_record, last_user) = (logstore::id::ServerMsgId(0), UserId(0));
    let new = NewShards {
        node: SURVIVOR,
        history: HistoryId(7),
        shards: 2,
        time: NOW,
        window_from: TimeMs(0),
        last_record,
        last_user,
    };
    let mut planted = bootstrap::found::<Error>(&disk.handle(), &new, |_| Ok(())).unwrap();
    planted.retain(|one| held.contains(&one.shard));
    for dir in SHARDS.into_iter().filter(|shard| !held.contains(shard)).map(logstore::segment::shard_dir) {
        let disk = disk.handle();
        disk.list(&dir).unwrap().iter().for_each(|name| disk.remove(&format!("{dir}/{name}")).unwrap());
        disk.sync_dir(&dir).unwrap();
    }
    let options = || JournalOptions { file_bytes: 64 << 10, ..JournalOptions::default() };
    bootstrap::plant(&disk.handle(), options(), SURVIVOR, &planted).unwrap();

    let tell = |name: &str| Command::Tell { name: name.into(), value: Some("value".into()) };
    let effects = vec![Effect::ConfirmName { name: "erin".into(), user: UserId(6) }];
    let commands = [
        vec![tell("node/3"), tell("setting"), Command::Erase { user: ERASED_USER }],
        vec![Command::Effects { from: ShardId(0), incarnation: 1, first: 1, effects }],
    ];
    let journal = Journal::open(disk.handle(), options(), Box::new(|_| {})).unwrap();
    for (shard, commands) in SHARDS.into_iter().zip(commands).filter(|(shard, _)| held.contains(shard)) {
        let id = |index| LogId { term, leader: NodeId(0), index: LogIndex(index) };
        let mut entries = vec![
            Entry { id: id(3), kind: EntryKind::Membership, payload: encode_membership(&joint_membership()) },
            Entry { id: id(4), kind: EntryKind::Normal, payload: Batch { time: NOW, commands }.encode() },
        ];
        let blank = |index| Entry { id: id(index), kind: EntryKind::Blank, payload: bytes::Bytes::new() };
        entries.extend((5..5 + blanks).map(blank));
        wait_until_durable(|done| journal.append(shard, entries, done)).unwrap();
    }
    journal.close();
    disk
}

/// Node 4 is replacing node 3, and node 5 is a learner. Nodes 2, 4 and 5 joined after the founding.
fn joint_membership() -> RaftMembership {
    let [one, two, three, four, five] =
        [(1, 0), (2, 3), (3, 0), (4, 1), (5, 1)].map(|(node, generation)| ReplicaId::new(NodeId(node), generation).0);
    let nodes: BTreeMap<_, _> = [one, two, three, four, five].map(|id| (id, BasicNode::default())).into();
    RaftMembership::new(vec![[one, two, three].into(), [one, two, four].into()], nodes).unwrap()
}

fn assert_recovered(disk: &Arc<dyn Disk>) {
    let sets = open_all_segments(disk, &SHARDS).unwrap();
    assert_eq!(causality::check(&sets).unwrap(), []);
    for (shard, set) in SHARDS.into_iter().zip(&sets) {
        assert!(erasure::erasures_recorded_in_segments(set).unwrap().contains_key(&ERASED_USER), "shard {shard}");
        let replica = ReplayedShard::open(disk, shard).unwrap();
        assert_eq!(replica.read_state(|state| (state.history(), state.incarnation())), (Some(NEW_HISTORY), 2));
        let members = replica.membership().membership();
        assert_eq!(members.get_joint_config(), &[BTreeSet::from([SURVIVOR.0])]);
        assert_eq!(members.nodes().count(), 1);
    }
    let metadata = ReplayedShard::open(disk, ShardId(0)).unwrap().read_state(|state| state.facts().clone());
    assert_eq!(metadata.iter().collect::<Vec<_>>(), [("setting", "value")]);
}

#[test]
fn an_inspection_reports_the_log_ends_and_the_repairs_and_writes_nothing() {
    let disk = survivor_disk();
    let steps = disk.steps();
    let report = inspect(&disk.handle()).unwrap();
    assert_eq!(disk.steps(), steps);
    let ends: Vec<_> = report.logs.iter().map(|log| (log.shard, log.last.term, log.last.index)).collect();
    assert_eq!(ends, SHARDS.map(|shard| (shard, Term(2), LogIndex(4))));
    assert_eq!(report.logs[0].voters, BTreeSet::from([1, 2, 3, 4].map(NodeId)));
    let skipped: Vec<_> = report.mismatches.iter().map(ToString::to_string).collect();
    assert_eq!(skipped, ["shard 1 has 1 updates that shard 0 has not sent yet"]);
    assert_eq!(report.erasures, BTreeSet::from([ERASED_USER]));
}

#[test]
fn a_recovery_can_be_repeated_after_a_crash_at_any_step() {
    let before = survivor_disk();
    for steps in 0.. {
        let disk = before.crash(Survives::Everything);
        disk.power_off_after(steps);
        let is_complete = recover(&disk.handle(), NEW_HISTORY, SURVIVOR).is_ok();
        let disk = disk.crash(if steps % 2 == 0 { Survives::Everything } else { Survives::Nothing }).handle();
        recover(&disk, NEW_HISTORY, SURVIVOR).unwrap_or_else(|error| panic!("after {steps} steps: {error}"));
        assert_recovered(&disk);
        if is_complete {
            assert!(steps > 0);
            return;
        }
    }
}

#[test]
fn a_shard_without_a_surviving_replica_is_named_and_nothing_is_written() {
    let disk = disk_with_replicas(&SHARDS[..1], Term(2), 0);
    let steps = disk.steps();
    let error = recover(&disk.handle(), NEW_HISTORY, SURVIVOR).unwrap_err();
    assert!(matches!(error, Error::NoSurvivingReplica { first: ShardId(1), count: 1 }), "{error}");
    assert_eq!(disk.steps(), steps);
}

#[test]
fn each_shard_is_taken_from_the_node_with_the_highest_term_and_then_the_highest_index() {
    let own = disk_with_replicas(&SHARDS, Term(2), 3).handle();
    let choices = |others: &[(u64, &[ShardId], u64, u64)]| {
        let other = |&(node, held, term, blanks): &(u64, &[ShardId], u64, u64)| {
            (NodeId(node), disk_with_replicas(held, Term(term), blanks).handle())
        };
        let report = inspect_with(&own, &others.iter().map(other).collect::<Vec<_>>()).unwrap();
        report.logs.iter().map(|log| (log.taken_from.map(|node| node.0), log.last.index.0)).collect::<Vec<_>>()
    };
    assert_eq!(choices(&[(4, &SHARDS[..], 2, 3)]), [(None, 7), (None, 7)]);
    assert_eq!(choices(&[(4, &SHARDS[..], 2, 4), (5, &SHARDS[1..], 3, 0)]), [(Some(4), 8), (Some(5), 4)]);
}

#[test]
fn a_recovery_from_two_nodes_can_be_repeated_after_a_crash_at_any_step_and_changes_only_one() {
    let (before, other) = (disk_with_replicas(&SHARDS[..1], Term(2), 0), disk_with_replicas(&SHARDS, Term(3), 1));
    let (others, other_steps) = ([(NodeId(4), other.handle())], other.steps());
    for steps in 0.. {
        let disk = before.crash(Survives::Everything);
        disk.power_off_after(steps);
        let is_complete = recover_with(&disk.handle(), &others, NEW_HISTORY, SURVIVOR).is_ok();
        let disk = disk.crash(if steps % 2 == 0 { Survives::Everything } else { Survives::Nothing }).handle();
        let recovered = recover_with(&disk, &others, NEW_HISTORY, SURVIVOR);
        let recovered = recovered.unwrap_or_else(|error| panic!("after {steps} steps: {error}"));
        assert!(recovered.planted.iter().all(|shard| shard.sealed.term == Term(3)), "after {steps} steps");
        assert_recovered(&disk);
        if is_complete {
            return assert_eq!(other.steps(), other_steps);
        }
    }
}

#[test]
fn a_shard_may_lack_an_erasure_unless_it_records_it_or_its_log_continues_long_after_it() {
    let (asked, soon, late) = (TimeMs(500_000), TimeMs(501_000), TimeMs(900_000));
    let row = |ms| ErasedRow { upto: LogIndex(7), asked: TimeMs(ms) };
    assert!(may_lack_erasure(None, asked, soon) && may_lack_erasure(None, asked, late));
    assert!(may_lack_erasure(Some(&row(100)), asked, soon));
    assert!(!may_lack_erasure(Some(&row(499_990)), asked, late));
    assert!(!may_lack_erasure(Some(&row(500_000)), asked, soon));
}

#[test]
fn a_name_without_its_account_is_freed_and_an_account_without_its_name_gets_it() {
    let disk = survivor_disk().handle();
    recover(&disk, NEW_HISTORY, SURVIVOR).unwrap();
    let layout = new_history::shard_metadata(&disk, SHARDS[0]).unwrap();
    let shard_of = |home: ConversationId| layout.shard_of(home.bucket()).unwrap();
    let (ann, ben, seed) = (UserId(7), UserId(8), AccountSeed { password_phc: String::new() });
    let halves = [
        (name_home("ann"), Effect::HoldName { name: "ann".into(), user: ann, request: ClientMsgId(1) }),
        (ConversationId::system(ben), Effect::CreateAccount { user: ben, name: "ben".into(), look: None, seed }),
    ];
    for ((home, effect), from) in halves.into_iter().zip(SHARDS) {
        let mut replica = ReplayedShard::open(&disk, shard_of(home)).unwrap();
        replica.execute(&Command::Effects { from, incarnation: 2, first: 1, effects: vec![effect] }).unwrap();
        replica.seal().unwrap();
    }
    let owner = |name: &str| {
        let rows = SealedRows::new(open_segments(&disk, shard_of(name_home(name))).unwrap(), 0);
        let Row::Name(row) = rows.load(&Key::Name(name.into())).unwrap()? else { return None };
        row.confirmed.then_some(row.user)
    };
    assert_eq!((owner("ann"), owner("ben")), (Some(ann), None));
    let ends = [(); 2].map(|()| {
        let mut recovered = recover(&disk, NEW_HISTORY, SURVIVOR).unwrap();
        reconcile_names(&disk, &mut recovered, |name| vec![name.to_owned()]).unwrap();
        Vec::from_iter(recovered.planted.iter().map(|planted| planted.sealed))
    });
    assert_eq!((owner("ann"), owner("ben")), (None, Some(ben)));
    assert_eq!(ends[0], ends[1], "a repetition must change nothing");
}

#[test]
fn a_registration_on_its_way_is_finished_or_frees_all_its_keys() {
    for is_account_lost in [false, true] {
        let disk = survivor_disk().handle();
        let mut recovered = recover(&disk, NEW_HISTORY, SURVIVOR).unwrap();
        let layout = new_history::shard_metadata(&disk, SHARDS[0]).unwrap();
        let shard_of = |home: ConversationId| layout.shard_of(home.bucket()).unwrap();
        let looks = ["ann", "b", "c", "d", "e", "/0/identity"].map(String::from).to_vec();
        let (seed, from) = (AccountSeed { password_phc: String::new() }, shard_of(name_home("ann")));
        let mut replica = ReplayedShard::open(&disk, from).unwrap();
        replica
            .execute(&Command::ClaimName { name: "ann".into(), looks: looks.clone(), seed, request: ClientMsgId(1) })
            .unwrap();
        let user = replica.read_state(|state| state.name("ann").unwrap().user);
        let home = shard_of(ConversationId::system(user));
        let (incarnation, last, _) = replica.read_state(|state| state.outbox(home, 1)).unwrap();
        replica.seal().unwrap();
        if is_account_lost {
            // The effect that creates the account is skipped, as if the end of that shard's log were lost.
            let mut replica = ReplayedShard::open(&disk, home).unwrap();
            replica.reset_inboxes(&[(from, crate::state::InboxRow { incarnation, last })]).unwrap();
            replica.seal().unwrap();
        }
        reconcile_names(&disk, &mut recovered, |name| vec![name.to_owned()]).unwrap();
        for key in looks {
            let rows = SealedRows::new(open_segments(&disk, shard_of(name_home(&key))).unwrap(), 0);
            let Some(Row::Name(row)) = rows.load(&Key::Name(key.clone())).unwrap() else {
                panic!("{key} is on its way")
            };
            assert_eq!((row.confirmed, row.claimed == TimeMs(0)), (!is_account_lost, is_account_lost), "{key}");
        }
    }
}
