//! Creates the accounts, tokens and conversations that the send benchmark needs before it starts measuring.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::stream::{self, StreamExt, TryStreamExt};
use gateway::client::{Connection, Error, Greeting, MessageClock, Options, Outgoing};
use logstore::id::{ConversationId, UserId};

use super::plan::{Pair, assign_sender_receiver_pairs};
use crate::common::admin::AdminArgs;
use crate::common::exit::Failure;
use crate::common::output::GlobalOptions;
use crate::harness::setup::{create_group, retry};
use crate::load::accounts::{self, Account};
use crate::load::endpoint::Endpoint;
use crate::load::wire::Id;

/// The number of conversations that each connection opens concurrently.
const CONCURRENT_OPENS: usize = 16;
/// Timeout for opening a 1:1 conversation, which waits for the shards that hold the two users' accounts.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);

/// The users and conversations of a run.
pub struct Participants {
    /// The server's address.
    pub server: Endpoint,
    /// Accounts of the sending connections.
    pub senders: Vec<Account>,
    /// Accounts of the receiving connections.
    pub receivers: Vec<Account>,
    /// The conversations, busiest first.
    pub pairs: Vec<Pair>,
    /// Account and conversation for measuring single sends on an idle server.
    pub lone: (Account, Id),
}

/// Creates any missing accounts and conversations.
pub async fn prepare(
    admin: &AdminArgs,
    globals: &GlobalOptions,
    connections: usize,
    conversations: usize,
) -> Result<Participants, Failure> {
    let (senders, receivers) = (connections.div_ceil(2), connections / 2);
    let names = (1..=senders).map(|n| format!("bench-sender-{n}"));
    let names = names.chain((1..=receivers).map(|n| format!("bench-receiver-{n}")));
    let names: Vec<String> = names.chain(["bench-lone".into(), "bench-lone-peer".into()]).collect();
    let (server, mut parties) = accounts::prepare(admin, globals, &names).await?;
    let lone_peer = parties.split_off(senders + receivers + 1);
    let lone = parties.split_off(senders + receivers).remove(0);
    let receivers = parties.split_off(senders);
    let senders = parties;

    let mut pairs = open_pairs(&server, &senders, &receivers, conversations).await?;
    write_first_messages(&server, &receivers, &mut pairs).await?;
    let (alone, _) = open_direct_conversation(&greet(&server, &lone).await?, UserId(lone_peer[0].user)).await?;
    Ok(Participants { server, senders, receivers, pairs, lone: (lone, alone) })
}

/// Opens conversations between senders and receivers. Each pair first gets a 1:1 conversation. Any further
/// conversations are two-member groups.
pub async fn open_pairs(
    server: &Endpoint,
    senders: &[Account],
    receivers: &[Account],
    conversations: usize,
) -> Result<Vec<Pair>, Failure> {
    let mut connections = Vec::with_capacity(senders.len());
    for party in senders {
        connections.push(greet(server, party).await?);
    }
    let plan = assign_sender_receiver_pairs(conversations, senders.len(), receivers.len());
    let open = |(sender, receiver, again): (u32, u32, bool)| {
        let (connection, peer) = (connections[sender as usize].clone(), UserId(receivers[receiver as usize].user));
        async move {
            let (id, base_seq) = if again {
                create_two_member_group(&connection, peer).await?
            } else {
                open_direct_conversation(&connection, peer).await?
            };
            Ok::<Pair, Failure>(Pair { id, sender, receiver, base_seq })
        }
    };
    stream::iter(plan).map(open).buffered(CONCURRENT_OPENS * senders.len()).try_collect().await
}

/// Lets each receiver write to their empty conversations, because a stranger is pushed no receipts.
async fn write_first_messages(server: &Endpoint, receivers: &[Account], pairs: &mut [Pair]) -> Result<(), Failure> {
    let mut empty: BTreeMap<u32, Vec<&mut Pair>> = BTreeMap::new();
    for pair in pairs.iter_mut().filter(|pair| pair.base_seq == 0) {
        empty.entry(pair.receiver).or_default().push(pair);
    }
    let mut writes = Vec::new();
    for (receiver, pairs) in empty {
        writes.push(write_first_messages_of(server, &receivers[receiver as usize], pairs));
    }
    stream::iter(writes).buffer_unordered(CONCURRENT_OPENS).try_collect().await
}

async fn write_first_messages_of(server: &Endpoint, receiver: &Account, pairs: Vec<&mut Pair>) -> Result<(), Failure> {
    let connection = greet(server, receiver).await?;
    // A message that follows a refusal needs a new epoch.
    let epochs = AtomicU32::new(0);
    for pair in pairs {
        let message = [Outgoing::text(ConversationId::from_bytes(pair.id), "hello", MessageClock::default())];
        let send = || async {
            let mut outcomes = connection.send(epochs.fetch_add(1, Ordering::Relaxed), &message).await?;
            outcomes.remove(0).map_err(Error::Refused)
        };
        pair.base_seq = retry(send).await?.seq_id.0;
    }
    Ok(())
}

async fn open_direct_conversation(connection: &Connection, peer: UserId) -> Result<(Id, u64), Failure> {
    let row = retry(|| connection.open_direct(peer)).await?;
    Ok((row.conversation.to_bytes(), row.head.0))
}

async fn create_two_member_group(connection: &Connection, peer: UserId) -> Result<(Id, u64), Failure> {
    let group = create_group(connection, "bench", &[peer], MessageClock::default().id()).await?;
    Ok((group.conversation.to_bytes(), group.seq_id.0))
}

/// Opens an authenticated connection that does not subscribe to live delivery.
pub async fn greet(server: &Endpoint, party: &Account) -> Result<Connection, Failure> {
    let options = Options { request_timeout: OPEN_TIMEOUT, ..server.options()? };
    let (connection, _) = Connection::connect(&server.name, options).await?;
    let greeting = Greeting { token: party.token.clone(), device: "bench".into(), ..Greeting::default() };
    connection.hello(greeting).await?;
    Ok(connection)
}
