//! The room and its two writers: a member, whose messages may be skipped, and the owner, whose records may not.

use std::cell::Cell;
use std::time::Duration;

use anyhow::anyhow;
use gateway::client::{Connection, Error, MessageClock, Outgoing};
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use logstore::id::{ClientMsgId, ConversationId, SeqId};
use tokio::runtime::Runtime;

use crate::bench::crowd::ClientWorkerPool;
use crate::bench::group::Group;
use crate::bench::send::plan::{MessageTexts, Window};
use crate::bench::send::sender::{Counts, LoadParameters, Senders};
use crate::bench::send::setup::greet;
use crate::bench::stamp::MessageStamp;
use crate::bench::target::Target;
use crate::common::exit::Failure;
use crate::common::time::now_ms;
use crate::harness::setup::retry;
use crate::load::endpoint::Endpoint;
use crate::load::poll::monotonic_ns;

/// The value of `GroupSet.watching` that admits users and guests.
const WATCHING_ANYONE: u32 = 3;
/// The time between two messages of the owner.
const OWNER_INTERVAL_NS: usize = 1_000_000_000;
/// Maximum frames in flight. A higher limit would only measure queueing delay.
const FRAMES_IN_FLIGHT: usize = 1024;

/// The connections that write to the room.
pub struct Writers {
    member: Senders,
    owner: Owner,
    runtime: Runtime,
}

struct Owner {
    connection: Connection,
    room: ConversationId,
    texts: MessageTexts,
    /// The number of messages and recalls so far.
    records: u64,
    /// The latest message, which the next turn recalls.
    latest: Option<SeqId>,
    /// The epoch of the last attempt to send.
    epoch: u32,
}

/// Creates a group with one member besides its owner, and opens it to anyone.
pub async fn create_room(target: &Target) -> Result<Group, Failure> {
    let group = Group::create(target, 1).await?;
    let connection = greet(&group.server, &group.owner).await?;
    let request = proto::SetGroup {
        conversation: group.id.to_vec().into(),
        set: Some(proto::GroupSet { watching: Some(WATCHING_ANYONE), ..Default::default() }),
        request_id: MessageClock::default().id().0.to_be_bytes().to_vec().into(),
    };
    let opened: proto::GroupReply = retry(|| connection.call(Operation::SetGroup, &request)).await?;
    Ok(Group { head: opened.seq_id, ..group })
}

impl Writers {
    /// Connects the writers. The member will send `rate` messages a second.
    pub fn connect(runtime: Runtime, room: &Group, servers: &[Endpoint], rate: f64) -> Result<Writers, Failure> {
        let (rate, window_frames) = (Some(rate), FRAMES_IN_FLIGHT);
        let load = LoadParameters { batch: 1, rate, window_frames, websocket: false, even_spread: false };
        let member = Senders::connect(servers, &room.members, vec![room.pair()], MessageTexts::open(None)?, load)?;
        let connection = runtime.block_on(greet(&room.server, &room.owner))?;
        let (room, texts) = (ConversationId::from_bytes(room.id), MessageTexts::open(None)?);
        Ok(Writers { member, owner: Owner { connection, room, texts, records: 0, latest: None, epoch: 0 }, runtime })
    }

    /// Writes from now until the window ends, and waits until every viewer is up to date. Calls `at_edges` at the
    /// start and at the end of the window.
    pub fn run(&mut self, window: Window, crowd: &mut ClientWorkerPool, at_edges: impl FnMut()) -> Result<(), Failure> {
        let Writers { member, owner, runtime } = self;
        std::thread::scope(|scope| {
            let owner = scope.spawn(|| runtime.block_on(owner.write_until(window.to_ns)));
            member.run(window, at_edges, None)?;
            Ok::<(), Failure>(owner.join().map_err(|_| anyhow!("the thread of the room's owner panicked"))??)
        })?;
        crowd.wait_for_delivery(self.records());
        Ok(())
    }

    /// Returns the number of records that were acknowledged.
    pub fn records(&self) -> u64 {
        self.member.counts().acked + self.owner.records
    }

    /// Returns how many of those must not be skipped.
    pub fn essential_records(&self) -> u64 {
        self.owner.records
    }

    /// Returns the counters of the member's messages.
    pub fn counts(&self) -> &Counts {
        self.member.counts()
    }
}

impl Owner {
    /// Takes at least one turn. Each recalls the message of the turn before, and sends another.
    async fn write_until(&mut self, end_ns: u64) -> Result<(), Error> {
        let now_ns = monotonic_ns();
        for due_ns in (now_ns..end_ns.max(now_ns + 1)).step_by(OWNER_INTERVAL_NS) {
            tokio::time::sleep(Duration::from_nanos(due_ns.saturating_sub(monotonic_ns()))).await;
            if let Some(latest) = self.latest {
                let request = MessageClock::default().id();
                retry(|| self.connection.recall(self.room, latest, request)).await?;
                self.records += 1;
            }
            self.latest = Some(self.send(MessageStamp { due_ns, number: self.records as u32 }).await?);
            self.records += 1;
        }
        Ok(())
    }

    async fn send(&mut self, stamp: MessageStamp) -> Result<SeqId, Error> {
        let text = String::from_utf8_lossy(self.texts.of(stamp.number));
        let mut message = Outgoing::text(self.room, text, MessageClock::default());
        message.client_msg_id = ClientMsgId(u128::from_be_bytes(stamp.to_id(now_ms())));
        let epoch = Cell::from_mut(&mut self.epoch);
        let attempt = || async {
            epoch.set(epoch.get() + 1);
            self.connection.send(epoch.get(), std::slice::from_ref(&message)).await?.remove(0).map_err(Error::Refused)
        };
        Ok(retry(attempt).await?.seq_id)
    }
}
