//! The list of open streams.

use logstore::id::{ClientMsgId, ConversationId, UserId};
use skein_state::state::OpenStreams;
use skein_state::{Command, Level, MessageName, Outcome, Refusal};

use super::log::{Log, refused};

fn stream(sender: usize, id: usize) -> MessageName {
    MessageName { conversation: ConversationId::group(7), sender: UserId(sender as u64), id: ClientMsgId(id as u128) }
}

#[test]
fn open_streams_need_level_10_and_are_limited_per_writer_and_shard() {
    let mut log = Log::new();
    log.upgrade(Level::NINTH);
    assert_eq!(log.one(Command::BeginStream(stream(1, 0))), refused(Refusal::NeedsUpgrade));
    log.upgrade(Level::TENTH);
    for sender in 1..=OpenStreams::MAX / OpenStreams::PER_WRITER_MAX {
        for id in (0..OpenStreams::PER_WRITER_MAX).chain([0]) {
            assert_eq!(log.one(Command::BeginStream(stream(sender, id))), Outcome::Done);
        }
        assert_eq!(log.one(Command::BeginStream(stream(sender, 999))), refused(Refusal::LimitReached));
    }
    assert_eq!(log.one(Command::BeginStream(stream(99, 0))), refused(Refusal::LimitReached));
    for command in
        [Command::EndStream(stream(1, 5)), Command::EndStream(stream(1, 5)), Command::BeginStream(stream(99, 0))]
    {
        assert_eq!(log.one(command), Outcome::Done);
    }
    assert_eq!(log.state.open_streams().list().len(), OpenStreams::MAX);
    assert_eq!(log.replayed().digest(), log.state.digest());
}
