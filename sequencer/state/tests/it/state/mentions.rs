//! The index of the pages in which a user is mentioned.

use logstore::RecordKind;
use logstore::id::{ConversationId, UserId};
use skein_model::extras::join;
use skein_state::state::{Brought, MentionsRow, StateView};
use skein_state::{Command, Level, Send};

use super::log::{Log, START_MS, id_at, send, send_of};

/// Encoded extras that mention user 11, and everyone.
const OF_USER: &[u8] = &[0x12, 8, 11, 0, 0, 0, 0, 0, 0, 0];
const OF_EVERYONE: &[u8] = &[0x18, 1];

fn mention(group: ConversationId, number: u64, extras: &[u8]) -> Command {
    let (kind, body) = (RecordKind::TEXT.with_extras(), join(extras, b"look"));
    let plain = send_of(group, 10, id_at(START_MS, number), "");
    Command::Send(Send { kind, body_hash: Send::hash_of(kind, &body), body, ..plain })
}

fn pages(log: &Log, group: ConversationId, user: UserId) -> Vec<u64> {
    StateView::new(&log.state, &mut Brought::default()).mention_pages(group, user).to_vec()
}

#[test]
fn mentions_are_listed_from_level_12_and_only_their_newest_pages_are_kept() {
    let mut log = Log::new();
    log.upgrade(Level::ELEVENTH);
    let group = log.group(1, &[10, 11]);
    log.stored(mention(group, 100, OF_USER));
    assert!(pages(&log, group, UserId(11)).is_empty());

    log.one(Command::Level(Level::TWELFTH));
    log.stored(mention(group, 101, OF_EVERYONE));
    let most = MentionsRow::PAGES_MAX as u64;
    for page in 1..=most + 2 {
        let numbers = (0..MentionsRow::PAGE_RECORDS).map(|at| (at, page * 1000 + at));
        let message =
            |(at, n)| if at < 2 { mention(group, n, OF_USER) } else { send(group, 10, id_at(START_MS, n), "") };
        log.apply(&Vec::from_iter(numbers.map(message)));
    }
    assert_eq!(pages(&log, group, UserId(11)), Vec::from_iter(2..most + 2));
    assert_eq!(pages(&log, group, MentionsRow::EVERYONE), [0]);
    assert_eq!(log.replayed().digest(), log.state.digest());
}
