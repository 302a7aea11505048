//! Tests of the place index, which lists the shards on which each user has a conversation.

use logstore::id::{ConversationId, HistoryId, ShardId, UserId};
use skein_state::state::engine::row::Row;
use skein_state::state::{Brought, Key, OutboxRow, PlaceIndexStage, Rebuild, StateView, UserShardsRow};
use skein_state::{Command, Effect, Level, Outcome, PlaceIndexStep, Refusal};

use super::log::{Cluster, Log, START_MS, change, create, id_at, refused};

const ANN: UserId = UserId(10);
const ALL_STAGES: [PlaceIndexStage; 3] = [PlaceIndexStage::Filling, PlaceIndexStage::Filled, PlaceIndexStage::InUse];

fn advance_to(stage: PlaceIndexStage) -> Command {
    Command::PlaceIndex(PlaceIndexStep::Advance(stage))
}

fn backfill(users: Vec<UserId>) -> Command {
    Command::PlaceIndex(PlaceIndexStep::Backfill(users))
}

/// Four shards at format level 6 that have passed through `stages`.
fn cluster_after(stages: &[PlaceIndexStage]) -> Cluster {
    let mut cluster = Cluster::new(4);
    let levels = Level::FIRST.steps_to(Level::SIXTH).map(Command::Level);
    for command in levels.chain(stages.iter().copied().map(advance_to)) {
        on_every_shard(&mut cluster, &command);
    }
    cluster
}

fn on_every_shard(cluster: &mut Cluster, command: &Command) {
    cluster.logs.iter_mut().for_each(|log| assert_eq!(log.one(command.clone()), Outcome::Done));
}

fn indexed_shards(log: &Log, user: UserId) -> Option<Vec<ShardId>> {
    StateView::new(&log.state, &mut Brought::default()).indexed_shards(user)
}

/// The numbers of groups that share one shard, which is not Ann's home shard, and that shard.
fn groups_away_from_home(cluster: &mut Cluster) -> ([u64; 2], ShardId) {
    let home = cluster.home(ANN).state.shard();
    let away = &cluster.logs.iter().find(|log| log.state.shard() != home).unwrap().state;
    let mut numbers = (1..).filter(|number| away.owns(ConversationId::group(*number)));
    ([numbers.next().unwrap(), numbers.next().unwrap()], away.shard())
}

fn create_group_of_ann(cluster: &mut Cluster, number: u64) -> Outcome {
    cluster.at(ConversationId::group(number)).one(create(number, ANN.0, &[], number))
}

/// The shards that have a member row of the user, and the user's home shard.
fn actual_shards(cluster: &Cluster, user: UserId) -> Vec<ShardId> {
    let is_there =
        |log: &&Log| log.state.owns(ConversationId::system(user)) || log.state.conversations_of(user).next().is_some();
    cluster.logs.iter().filter(is_there).map(|log| log.state.shard()).collect()
}

#[test]
fn the_index_lists_the_shards_of_groups_and_direct_conversations_even_after_leaving() {
    let mut cluster = cluster_after(&ALL_STAGES);
    let users = ["ann", "ben", "cy", "di", "ed", "flo"].map(|name| cluster.account(name));
    let [ann, ben, cy, di, ..] = users;
    let group = cluster.at(ConversationId::group(1)).group(1, &[ann.0, ben.0]);
    cluster.at(group).one(change(group, ann.0, &[cy.0], &[ben.0], id_at(START_MS, 1)));
    for peer in &users[..3] {
        assert_eq!(cluster.home(di).one(Command::OpenDirect { initiator: di, peer: *peer }), Outcome::Done);
    }
    cluster.settle();
    for user in users {
        let actual = actual_shards(&cluster, user);
        assert_eq!(indexed_shards(cluster.home(user), user), Some(actual));
        let answering = cluster.logs.iter().filter(|log| indexed_shards(log, user).is_some());
        assert_eq!(answering.count(), 1, "only the home shard answers");
    }
    assert!(users.iter().any(|user| actual_shards(&cluster, *user).len() > 1));
}

#[test]
fn only_the_first_conversation_on_a_shard_is_reported_as_a_new_place() {
    let mut cluster = cluster_after(&ALL_STAGES);
    let (_, shard) = groups_away_from_home(&mut cluster);
    let effects = vec![Effect::Placed { user: ANN, shard }; 2];
    let applied = cluster.home(ANN).apply(&[Command::Effects { from: shard, incarnation: 1, first: 1, effects }]);
    assert_eq!(applied.new_places, [(ANN, shard)]);
}

#[test]
fn older_members_are_listed_after_the_backfill_and_only_once_the_home_shard_has_applied_in_use() {
    let mut cluster = cluster_after(&[]);
    let ([number, _], away) = groups_away_from_home(&mut cluster);
    create_group_of_ann(&mut cluster, number);
    assert!(!cluster.pump_one(), "nothing is reported while the index is off");

    on_every_shard(&mut cluster, &advance_to(PlaceIndexStage::Filling));
    assert_eq!(cluster.at(ConversationId::group(number)).one(backfill(vec![ANN])), Outcome::Done);
    cluster.settle();
    on_every_shard(&mut cluster, &advance_to(PlaceIndexStage::Filled));
    assert_eq!(indexed_shards(cluster.home(ANN), ANN), None);
    cluster.home(ANN).one(advance_to(PlaceIndexStage::InUse));
    assert!(indexed_shards(cluster.home(ANN), ANN).unwrap().contains(&away));
}

#[test]
fn a_member_who_joins_during_the_backfill_is_reported_by_the_join_itself() {
    let mut cluster = cluster_after(&[PlaceIndexStage::Filling]);
    let ([number, _], away) = groups_away_from_home(&mut cluster);
    create_group_of_ann(&mut cluster, number);
    let home = cluster.home(ANN).state.shard();
    let (.., effects) = cluster.at(ConversationId::group(number)).state.outbox(home, 9).unwrap();
    assert_eq!(effects, [Effect::Placed { user: ANN, shard: away }]);
}

#[test]
fn stages_cannot_be_skipped_or_repeated_and_a_new_history_starts_them_over() {
    let mut cluster = cluster_after(&[PlaceIndexStage::InUse, PlaceIndexStage::Filled]);
    let log = cluster.home(ANN);
    assert_eq!(log.state.place_index(), PlaceIndexStage::Off);
    for stage in ALL_STAGES.into_iter().chain([PlaceIndexStage::Filling, PlaceIndexStage::Off]) {
        log.one(advance_to(stage));
    }
    assert_eq!(log.state.place_index(), PlaceIndexStage::InUse);
    log.one(Command::BeginHistory { history: HistoryId(8), incarnation: 2 });
    assert_eq!((log.state.place_index(), indexed_shards(log, ANN)), (PlaceIndexStage::Off, None));
    assert_eq!(Log::new().one(advance_to(PlaceIndexStage::Filling)), refused(Refusal::NeedsUpgrade));
}

#[test]
fn a_full_outbox_to_a_members_home_shard_refuses_the_join() {
    let mut cluster = cluster_after(&ALL_STAGES);
    let ([first, second], _) = groups_away_from_home(&mut cluster);
    let group = cluster.at(ConversationId::group(first)).group(first, &[11]);
    let reports = vec![backfill(vec![ANN]); OutboxRow::EFFECTS_MAX / 100];
    (0..100).for_each(|_| drop(cluster.at(group).apply(&reports)));
    assert_eq!(create_group_of_ann(&mut cluster, second), refused(Refusal::LimitReached));
    let join = change(group, 11, &[ANN.0], &[], id_at(START_MS, 1));
    assert_eq!(cluster.at(group).one(join), refused(Refusal::LimitReached));
}

#[test]
fn the_index_and_its_stage_survive_in_a_segment() {
    let mut cluster = cluster_after(&ALL_STAGES);
    let ([number, _], away) = groups_away_from_home(&mut cluster);
    create_group_of_ann(&mut cluster, number);
    cluster.settle();
    let home = cluster.home(ANN);
    home.seal_after(1);
    let rows: Vec<_> = home.state.frozen(1).unwrap().delta().collect();
    assert!(rows.is_sorted_by(|one, next| one.0 < next.0));
    let mut rebuild = Rebuild::new(home.state.shard());
    rows.iter().for_each(|(key, value)| rebuild.add(key, value.as_deref()).unwrap());
    let rebuilt = rebuild.finish().unwrap();
    assert_eq!(rebuilt.digest(), home.state.digest());
    assert!(StateView::new(&rebuilt, &mut Brought::default()).indexed_shards(ANN).unwrap().contains(&away));
}

#[test]
fn a_users_row_has_the_documented_bytes() {
    let key = Key::UserShards(ANN);
    let row = UserShardsRow::default().with(ShardId(300)).and_then(|row| row.with(ShardId(2))).unwrap();
    assert_eq!(key.encode()[..], [37, 0, 0, 0, 0, 0, 0, 0, 10]);
    assert_eq!(Row::UserShards(row).encode()[..], [1, 2, 0, 0, 0, 2, 0, 44, 1]);
    assert!(Row::decode(&key, &[1, 2, 0, 0, 0, 44, 1, 2, 0]).is_err(), "the shards must ascend");
}
