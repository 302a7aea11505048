//! When proposals wait to share an entry, and when they must not. Simulated time makes each wait exact.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConnectionId, ConversationId, NodeId, Ordinal, SeqId, UserId};

use crate::runtime::Simulation;
use crate::sim::clients::client_msg_id_at;
use crate::sim::cluster::Cluster;
use crate::{Command, CursorMove, Outcome, Send, Shard};

const POLL_INTERVAL: Duration = Duration::from_micros(100);
const WRITER: UserId = UserId(1);
const READER: UserId = UserId(2);

struct Chat {
    shard: Arc<Shard>,
    group: ConversationId,
}

fn simulate(test: impl AsyncFnOnce(Chat)) {
    Simulation::new(1).run(async {
        let (cluster, group) = (Cluster::start(1), ConversationId::group(1));
        Simulation::sleep(Duration::from_secs(5)).await;
        let chat = Chat { shard: cluster.open.get(NodeId(1)).unwrap().shard_of(group).clone(), group };
        let (request, name, members) = (chat.new_id(), "chat".to_string(), vec![READER]);
        chat.shard.execute(Command::GroupCreate { group, creator: WRITER, request, name, members }).await.unwrap();
        Simulation::sleep(Duration::from_secs(5)).await;
        test(chat).await;
    });
}

impl Chat {
    fn new_id(&self) -> ClientMsgId {
        client_msg_id_at(self.shard.now(), u128::from(Simulation::draw() >> 8))
    }

    fn entries(&self) -> u64 {
        self.shard.journal.last_index(self.shard.id()).0
    }

    /// Commits a command, and returns its outcome and for how long it waited for an entry.
    async fn commit(&self, command: Command) -> (Outcome, Duration) {
        let (before, began) = (self.entries(), Simulation::elapsed());
        let appended = async {
            while self.entries() == before {
                Simulation::sleep(POLL_INTERVAL).await;
            }
            (Simulation::elapsed() - began).saturating_sub(POLL_INTERVAL)
        };
        let (outcome, waited) = join(self.shard.execute(command), appended).await;
        (outcome.unwrap(), waited)
    }

    /// Sends a message, which must not wait.
    async fn say(&self) -> SeqId {
        let (conversation, sender, kind, body) = (self.group, WRITER, RecordKind::TEXT, Bytes::from("hello"));
        let (origin, client_msg_id, body_hash) = (ConnectionId(0), self.new_id(), Send::hash_of(kind, &body));
        let send = Send { conversation, sender, origin, client_msg_id, kind, body_hash, checked_upto: 0, body };
        match self.commit(Command::Send(send)).await {
            (Outcome::Sent(stored), Duration::ZERO) => stored.seq,
            other => panic!("{other:?}"),
        }
    }

    /// Stores a receipt, and returns for how long it waited.
    async fn confirm(&self, delivered: SeqId) -> Duration {
        let (conversation, user) = (self.group, READER);
        let receipt = CursorMove { conversation, user, delivered, read: SeqId(0), read_ordinal: Ordinal(0) };
        let (_, waited) = self.commit(Command::MoveCursors(vec![receipt])).await;
        assert_eq!(self.shard.read(|state, _| state.member(conversation, user).unwrap().delivered), delivered);
        waited
    }
}

#[test]
fn a_receipt_shares_the_entry_of_the_next_message() {
    simulate(async |chat| {
        let (mut newest, before) = (chat.say().await, chat.entries());
        for _ in 0..20 {
            let next = async {
                Simulation::sleep(Duration::from_millis(2)).await;
                chat.say().await
            };
            (_, newest) = join(chat.confirm(newest), next).await;
        }
        assert_eq!(chat.entries() - before, 20);
    });
}

#[test]
fn receipts_for_older_messages_do_not_wait() {
    simulate(async |chat| {
        let messages = [chat.say().await, chat.say().await, chat.say().await];
        assert_eq!(chat.confirm(messages[0]).await, Duration::ZERO);
        Simulation::sleep(Duration::from_millis(25)).await;
        assert_eq!(chat.confirm(messages[2]).await, Duration::ZERO);
    });
}

#[test]
fn receipts_stop_waiting_if_each_message_waits_for_the_receipt_before_it() {
    simulate(async |chat| {
        let mut waits = Vec::new();
        for _ in 0..20 {
            waits.push(chat.confirm(chat.say().await).await);
        }
        assert!(waits[..2].iter().all(|wait| (1..=25).contains(&wait.as_millis())), "{waits:?}");
        assert_eq!(waits[2..], [Duration::ZERO; 18]);
    });
}
