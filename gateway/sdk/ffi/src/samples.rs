//! Sample values for the unit tests.

use skein_client::store::Store;
use skein_client::{
    ConversationId, Event, MessageClock, Outgoing, Record, SeqId, ServerMsgId, Stored, TimeMs, User, UserId,
};

pub(crate) const ALICE: UserId = UserId(1);
pub(crate) const BOB: UserId = UserId(2);

pub(crate) fn chat() -> ConversationId {
    ConversationId::direct(ALICE, BOB)
}

/// A text message that reads `m` and its seq_id.
pub(crate) fn text(conversation: ConversationId, seq: u64, sender: UserId) -> Record {
    let message = Outgoing::text(conversation, format!("m{seq}"), MessageClock::default());
    let stored = Stored { seq_id: SeqId(seq), server_msg_id: ServerMsgId(seq), time: TimeMs(seq), duplicate: false };
    Record::of_own(&message, stored, sender)
}

/// Alice's store, with these records.
pub(crate) fn store_with(records: impl IntoIterator<Item = Record>) -> Store {
    let online = Event::Online { user: User { id: ALICE, name: "alice".into() }, history: vec![1_u8].into() };
    let events: Vec<Event> = [online].into_iter().chain(records.into_iter().map(Event::Record)).collect();
    let store = Store::in_memory().unwrap();
    store.apply(&events).unwrap();
    store
}
