//! Reads every conversation's history from every replica. Each conversation is read once per user who may have been a
//! member, signed in as that user.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use gateway::client::{Connection, Error, Greeting, HistoryQuery, Options};
use hashbrown::HashMap;
use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};

use super::history::{Op, Replica};
use super::population::{Population, Room, TestUser, membership_change_of};
use super::recorder::Recorder;

/// Number of records to request per page of history.
const RECORDS_PER_PAGE: u32 = 500;

/// The highest seq_id that any replica returned, by user and conversation.
pub type Heads = HashMap<(UserId, ConversationId), SeqId>;

/// Reads all conversations back, recording a `final` event for every record and each user's unread counts. Returns the
/// highest seq_id per user and conversation.
pub async fn read_back(population: &Population, recorder: &Arc<Recorder>) -> anyhow::Result<Heads> {
    let mut heads = Heads::new();
    for (at, &listen) in population.listen.iter().enumerate() {
        let replica = Replica(at as u16 + 1);
        for person in &population.people {
            let connection = connect(listen, person).await?;
            let reader = ReplicaReader { connection: &connection, user: person.user, replica, recorder };
            let rooms = population.rooms_of(person.user);
            for room in &rooms {
                let head = reader.read_conversation(room).await?;
                let known = heads.entry((person.user, room.conversation)).or_default();
                *known = head.max(*known);
            }
            // Fetch unread counts after reading history, because a history read makes the replica catch up with the
            // leader.
            reader.record_unread_counts(&rooms).await?;
        }
    }
    Ok(heads)
}

async fn connect(listen: SocketAddr, person: &TestUser) -> Result<Connection, Error> {
    let (connection, _) = Connection::connect(&listen.to_string(), Options::default()).await?;
    let greeting = Greeting { token: person.token.clone(), device: "torture read-back".into(), ..Greeting::default() };
    connection.hello(greeting).await?;
    Ok(connection)
}

/// Reads conversations back from one replica as one user.
struct ReplicaReader<'a> {
    connection: &'a Connection,
    user: UserId,
    replica: Replica,
    recorder: &'a Recorder,
}

impl ReplicaReader<'_> {
    /// Reads a whole conversation. Returns the last seq_id, or 0 if nothing is visible.
    async fn read_conversation(&self, room: &Room) -> anyhow::Result<SeqId> {
        let conversation = room.conversation;
        let (mut from, mut last) = (SeqId(1), SeqId(0));
        loop {
            let query = HistoryQuery { conversation, from, to: SeqId(0), limit: RECORDS_PER_PAGE, newest_first: false };
            let page = match self.connection.history(query).await {
                Ok(page) => page,
                // The server refuses the read if the user was never a member. The checker later verifies against the
                // log that this was really the case.
                Err(Error::Refused(refusal)) if refusal.number < 400 => return Ok(last),
                Err(error) => return Err(error.into()),
            };
            for record in &page.records {
                let op = Op::Final(self.replica, membership_change_of(record));
                self.recorder.note(self.user, conversation, record.client_msg_id, record.seq_id, op);
                last = last.max(record.seq_id);
            }
            match page.next_from {
                Some(next) if next > from => from = next,
                Some(_) => anyhow::bail!(
                    "reading the history of {conversation} makes no progress: the next page does not start after \
                     the previous one"
                ),
                None => return Ok(last),
            }
        }
    }

    /// Reads the unread counts from the user's conversation list, and adds them to the run's history.
    async fn record_unread_counts(&self, rooms: &[Room]) -> anyhow::Result<()> {
        let mut after = Bytes::new();
        loop {
            let page = self.connection.list_conversations(0, after, false).await?;
            for row in page.conversations {
                if rooms.iter().any(|room| room.conversation == row.conversation) {
                    let op = Op::Unread { replica: self.replica, above: row.read, messages: row.unread };
                    self.recorder.note(self.user, row.conversation, ClientMsgId(0), row.head, op);
                }
            }
            if page.next_after.is_empty() {
                return Ok(());
            }
            after = page.next_after;
        }
    }
}
