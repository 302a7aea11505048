//! Aborted imports: none of their records is ever visible, and no seq_id is assigned twice.

use logstore::id::{ConversationId, LogIndex, Ordinal, SeqId, ShardId, TimeMs, UserId};
use proptest::prelude::*;
use skein_state::state::{Brought, MemberRow, StateView};
use skein_state::{Command, Effect, Import, ImportId, Outcome, Refusal};

use super::imports::{IMPORT, ORIGINAL_TIME_MS, all, begin, end, group, is_seen, members, put, step};
use super::log::{Log, START_MS, create, id_at, refused, send};

fn abort_import(conversation: ConversationId) -> Command {
    step(Import::GiveUp { conversation, import: IMPORT })
}

fn import_default_members_command(users: &[u64]) -> Command {
    let members = users.iter().map(|user| (UserId(*user), MemberRow::blank())).collect();
    step(Import::Members { conversation: group(), import: IMPORT, members })
}

fn direct_chat_id() -> ConversationId {
    ConversationId::direct(UserId(10), UserId(11))
}

/// Builds the command that opens the test's 1:1 conversation. It carries a grant of write permission from the shard of
/// each user's account.
fn open_direct_command(first: u64) -> Command {
    let grant = |home_of| Effect::GrantDirect {
        conversation: direct_chat_id(),
        home_of: UserId(home_of),
        low_may_send: true,
        high_may_send: true,
        exists: true,
    };
    Command::Effects { from: ShardId(9), incarnation: 1, first, effects: vec![grant(10), grant(11)] }
}

fn conversations_of(log: &Log, user: u64) -> usize {
    StateView::new(&log.state, &mut Brought::default()).conversations_of(UserId(user)).len()
}

#[test]
fn an_aborted_group_import_is_invisible_and_its_seq_ids_stay_used() {
    let mut log = Log::new();
    log.apply(&all(group())[..5]);
    assert_eq!(log.one(abort_import(group())), refused(Refusal::ImportMisfit), "its members are still there");
    assert_eq!(log.one(import_default_members_command(&[10, 11])), Outcome::Done);
    assert_eq!(log.one(abort_import(group())), Outcome::Done);
    let row = log.state.conversation(group()).unwrap();
    assert_eq!((row.last_seq, row.floor().before), (SeqId(2), SeqId(3)));
    assert_eq!(row.floor().trimmed_at, LogIndex(log.entries.len() as u64), "files follow");
    assert!(row.group.is_none() && row.import().is_none());
    assert!(!is_seen(&log, group()));
    assert_eq!((log.state.members(group()).count(), conversations_of(&log, 10)), (0, 0));
    let again = [begin(group()), members(group(), &[10]), put(group(), 3), end(group(), 1)];
    let refusals = [Refusal::NotEmpty, Refusal::ImportMisfit, Refusal::ImportMisfit, Refusal::ImportMisfit];
    for (command, refusal) in again.into_iter().zip(refusals) {
        assert_eq!(log.one(command), refused(refusal));
    }
    assert_eq!(log.one(create(7, 10, &[], 1)), refused(Refusal::NoSuchConversation));
    assert_eq!(log.one(send(group(), 10, id_at(START_MS, 9), "anybody?")), refused(Refusal::NotMember));
    let trim =
        Command::Trim { conversation: group(), before: SeqId(2), ordinal: Ordinal(1), time: TimeMs(ORIGINAL_TIME_MS) };
    assert_eq!(log.one(trim), refused(Refusal::NoSuchConversation));
    assert_eq!(log.one(abort_import(group())), Outcome::Done, "again");
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn an_aborted_import_without_records_can_be_repeated() {
    for conversation in [group(), direct_chat_id()] {
        let mut log = Log::new();
        log.apply(&all(conversation)[..3]);
        if conversation == group() {
            log.one(import_default_members_command(&[10, 11]));
        }
        assert_eq!(log.one(abort_import(conversation)), Outcome::Done);
        assert!(log.state.conversation(conversation).unwrap().upkeep.is_none());
        assert_eq!(conversations_of(&log, 10), 0);
        let applied = log.apply(&all(conversation));
        assert!(applied.outcomes.iter().all(|outcome| *outcome == Outcome::Done), "{:?}", applied.outcomes);
        assert!(is_seen(&log, conversation));
        assert_eq!((log.state.members(conversation).count(), conversations_of(&log, 10)), (2, 1));
        assert_eq!(log.state.conversation_count(), 1);
        assert_eq!(log.replayed().digest(), log.state.digest());
    }
}

#[test]
fn an_open_direct_chat_reopens_after_an_aborted_import_and_continues_after_the_imported_seq_ids() {
    let mut log = Log::new();
    log.one(open_direct_command(1));
    log.apply(&all(direct_chat_id())[..5]);
    assert_eq!(log.one(send(direct_chat_id(), 10, id_at(START_MS, 1), "now")), refused(Refusal::Importing));
    let applied = log.apply(&[abort_import(direct_chat_id())]);
    assert!(applied.opened, "who is connected learns of it");
    assert!(is_seen(&log, direct_chat_id()));
    let row = log.state.member(direct_chat_id(), UserId(11)).unwrap();
    assert_eq!((row.visible_from, row.delivered, row.read), (SeqId(3), SeqId(0), SeqId(0)), "no cursor of the import");
    assert_eq!(log.stored(send(direct_chat_id(), 10, id_at(START_MS, 1), "now")).seq, SeqId(3));
    assert_eq!((log.state.members(direct_chat_id()).count(), conversations_of(&log, 10)), (2, 1));
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn an_unopened_direct_chat_stays_closed_after_an_aborted_import_until_both_home_shards_allow_it() {
    let mut log = Log::new();
    log.apply(&all(direct_chat_id())[..5]);
    log.one(abort_import(direct_chat_id()));
    assert_eq!(log.one(send(direct_chat_id(), 10, id_at(START_MS, 1), "now")), refused(Refusal::NoSuchConversation));
    assert_eq!((log.state.members(direct_chat_id()).count(), conversations_of(&log, 10)), (0, 0));
    log.one(open_direct_command(1));
    assert_eq!(log.stored(send(direct_chat_id(), 10, id_at(START_MS, 1), "now")).seq, SeqId(3));
    assert_eq!((log.state.members(direct_chat_id()).count(), conversations_of(&log, 10)), (2, 1));
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn a_direct_chat_opened_during_its_import_is_open_however_the_import_ends() {
    for is_given_up in [true, false] {
        let mut log = Log::new();
        let steps = all(direct_chat_id());
        log.apply(&steps[..4]);
        log.one(open_direct_command(1));
        assert!(!is_seen(&log, direct_chat_id()));
        let rest = if is_given_up { vec![abort_import(direct_chat_id())] } else { steps[4..].to_vec() };
        log.apply(&rest);
        let expected = if is_given_up { 2 } else { 4 };
        assert_eq!(log.stored(send(direct_chat_id(), 11, id_at(START_MS, 1), "now")).seq, SeqId(expected));
        assert_eq!(log.state.members(direct_chat_id()).count(), 2);
    }
}

#[test]
fn only_a_running_import_can_be_aborted_and_only_under_its_own_id() {
    let mut log = Log::new();
    assert_eq!(log.one(abort_import(group())), Outcome::Done, "there is nothing");
    log.apply(&all(group())[..5]);
    let other = step(Import::GiveUp { conversation: group(), import: ImportId(78) });
    assert_eq!(log.one(other), refused(Refusal::Importing));
    log.apply(&all(group()));
    assert!(is_seen(&log, group()));
    assert_eq!(log.one(abort_import(group())), refused(Refusal::NotEmpty));
    assert!(is_seen(&log, group()));
    let own = log.group(3, &[10, 11]);
    assert_eq!(log.one(abort_import(own)), Outcome::Done, "it is of no import");
    assert!(is_seen(&log, own));
}

proptest! {
    /// However far an import got and however often it was resumed, aborting it hides all of it. Replaying the log gives
    /// the same rows, and the abort can be repeated.
    #[test]
    fn an_import_aborted_at_any_step_is_invisible(
        reached in 0usize..6,
        repeated_from in 0usize..6,
        seals in prop::collection::vec(any::<bool>(), 6),
        is_direct in any::<bool>(),
    ) {
        let conversation = if is_direct { direct_chat_id() } else { group() };
        let steps = all(conversation);
        let mut log = Log::new();
        for (step, seal) in steps[..reached].iter().zip(seals) {
            log.apply(std::slice::from_ref(step));
            if seal {
                log.seal_after(1000);
            }
        }
        log.apply(&steps[repeated_from.min(reached)..reached]);
        if !is_direct && reached > 1 {
            log.one(import_default_members_command(&[10, 11]));
        }
        prop_assert_eq!(log.one(abort_import(conversation)), Outcome::Done);
        prop_assert!(!is_seen(&log, conversation) || is_direct);
        prop_assert_eq!((log.state.members(conversation).count(), conversations_of(&log, 10)), (0, 0));
        let records = reached.saturating_sub(3) as u64;
        let last = log.state.conversation(conversation).map_or(SeqId(0), |row| row.last_seq);
        prop_assert_eq!(last, SeqId(records));
        prop_assert_eq!(log.one(abort_import(conversation)), Outcome::Done);
        let anew = log.one(begin(conversation));
        prop_assert_eq!(anew, if records > 0 { refused(Refusal::NotEmpty) } else { Outcome::Done });
        prop_assert_eq!(log.replayed().digest(), log.state.digest());
    }
}
