//! Encrypted conversations in the state machine. `gateway/tests/it/encryption.rs` tests the rules that span shards.

use logstore::id::{ConversationId, HistoryId, TimeMs, UserId};
use skein_key_formats::Header;
use skein_state::state::{EncryptedFilter, Encryption};
use skein_state::{ChangeKeys, Command, GroupEdited, GroupSet, ItemData, KeysChange, Level, Outcome, Refusal};

use super::log::{Log, START_MS, change, edit, id_at, refused};

const ENCRYPT: KeysChange = KeysChange::Encrypt { authorization: None };

#[test]
fn only_an_admin_of_a_small_and_closed_group_can_encrypt_it() {
    let mut log = Log::new();
    log.upgrade(Level::ELEVENTH);
    let large = log.group(1, &Vec::from_iter(1..=251));
    assert_eq!(change_keys(&mut log, large, 1, ENCRYPT), refused(Refusal::LimitReached));
    let settings = [
        (GroupEdited::Set(GroupSet::default()), 2, Refusal::NotAllowed),
        (GroupEdited::Set(GroupSet { admins_post: Some(true), ..GroupSet::default() }), 2, Refusal::AdminsPost),
        (GroupEdited::Muted { user: UserId(2), until: TimeMs(1 << 50) }, 2, Refusal::Muted),
        (GroupEdited::Set(GroupSet { shows_history: Some(true), ..GroupSet::default() }), 1, Refusal::CannotEncrypt),
    ];
    for (number, (setting, author, refusal)) in (2..).zip(settings) {
        let group = log.group(number, &[1, 2]);
        log.one(edit(group, 1, setting, id_at(START_MS, 100 + number)));
        assert_eq!(change_keys(&mut log, group, author, ENCRYPT), refused(refusal));
    }
}

#[test]
fn a_commit_follows_only_a_change_and_neither_a_restore_nor_the_departure_of_an_author() {
    let mut log = Log::new();
    log.upgrade(Level::ELEVENTH);
    let group = log.group(1, &[1, 2, 3, 4]);
    change_keys(&mut log, group, 1, ENCRYPT);
    let kick = |log: &mut Log, user| log.one(change(group, 1, &[], &[user], id_at(START_MS, 100 + user)));
    let (stale, commit, restart) = (refused(Refusal::StaleKey), false, true);
    assert_eq!(
        [commit, restart, commit].map(|kind| add_entry(&mut log, group, 1, kind)),
        [stale.clone(), Outcome::Done, stale.clone()]
    );
    kick(&mut log, 4);
    assert_eq!(add_entry(&mut log, group, 3, commit), Outcome::Done);
    kick(&mut log, 3);
    assert_eq!([commit, restart].map(|kind| add_entry(&mut log, group, 1, kind)), [stale.clone(), Outcome::Done]);

    log.one(Command::BeginHistory { history: HistoryId(99), incarnation: 2 });
    assert_eq!(keys_of(&log, group).valid_keys(HistoryId(99)).count(), 0);
    assert_eq!([commit, restart].map(|kind| add_entry(&mut log, group, 1, kind)), [stale, Outcome::Done]);
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn the_filter_has_every_encrypted_conversation_and_few_others() {
    let mut log = Log::new();
    log.upgrade(Level::ELEVENTH);
    let [group, plain] = [1, 2].map(|number| log.group(number, &[1, 2]));
    change_keys(&mut log, plain, 2, ENCRYPT);
    assert!(log.state.own_row().encrypted.is_empty());
    change_keys(&mut log, group, 1, ENCRYPT);
    let mut filter = log.state.own_row().encrypted.clone();
    assert_eq!([group, plain].map(|id| filter.may_contain(id)), [true, false]);

    let directs = |users: std::ops::Range<u64>| users.map(|user| ConversationId::direct(UserId(1), UserId(user << 21)));
    let mut other = EncryptedFilter::default();
    directs(1..656).for_each(|id| other.insert(id));
    filter.merge(&other);
    assert!(directs(1..656).chain([group]).all(|id| filter.may_contain(id)));
    assert!(directs(1000..11_000).filter(|id| filter.may_contain(*id)).count() < 200, "about one in a hundred");
}

fn keys_of(log: &Log, group: ConversationId) -> Encryption {
    log.state.conversation(group).unwrap().encryption().unwrap().clone()
}

fn add_entry(log: &mut Log, group: ConversationId, author: u64, is_restart: bool) -> Outcome {
    let keys = keys_of(log, group);
    let mut header = Header::new(group, keys.newest, [0; 32]);
    header.is_restart = is_restart;
    change_keys(
        log,
        group,
        author,
        KeysChange::Commit { header, changes: keys.changes, commit_bytes: 0, data: ItemData::default() },
    )
}

fn change_keys(log: &mut Log, conversation: ConversationId, author: u64, change: KeysChange) -> Outcome {
    let request = id_at(START_MS, 1000 + log.state.applied().0);
    log.one(Command::ChangeKeys(Box::new(ChangeKeys { conversation, author: UserId(author), request, change })))
}
