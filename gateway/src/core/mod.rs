//! What is behind the access layer: whoever stores, orders and delivers, in this process or in another.
//!
//! A connection knows frames, tokens, limits and its own place in the tails; everything else it passes on, by the operation's
//! code, to a [`Core`]. So a rule can be changed, and the process that holds it started anew, without a connection being dropped.

pub(crate) mod exports;
mod local;
mod missed;
mod remote;
mod routes;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fanout::Fault;
use fanout::service::{Done, Outgoing};
use fanout::tail::{Announcement, Device, Listener};
use futures::future::BoxFuture;
use logstore::id::{ConnectionId, HistoryId, LogIndex, ShardId, UserId};
use sequencer::{Capacity, Shard};

use crate::connection::{Caller, Connection};
use crate::session::Gateway;
use crate::wire::operation::Operation;

pub(crate) use local::LocalCore;
pub use missed::Missed;
pub(crate) use remote::{Followed, RemoteCore};

/// The body of an answer, or why there is none.
pub type Answer = Result<Bytes, Fault>;

/// An entry of each of some shards, ascending.
pub type Positions = Vec<(ShardId, LogIndex)>;

/// Why an announcement was not answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unannounced {
    /// The cursor is ahead of the shard, even after a linearizable read. An older core says this whenever its replica lags.
    Behind,
    /// Anything else: the shard is to be announced again.
    Refused(Fault),
}

/// How long a cursor that is ahead of a replica waits for the leader. It holds one of the gateway's attach permits meanwhile.
const CONFIRM_WITHIN: Duration = Duration::from_millis(500);

impl Unannounced {
    /// Why an announcement failed. A replica that lags says nothing about the cursor.
    async fn of(fault: Fault, shard: &Shard, cursor: LogIndex) -> Unannounced {
        if shard.applied() >= cursor {
            return Unannounced::Refused(fault);
        }
        match tokio::time::timeout(CONFIRM_WITHIN, shard.fresh()).await {
            Ok(Ok(())) if shard.applied() < cursor => Unannounced::Behind,
            Ok(Ok(())) => Unannounced::Refused(fault),
            _ => Unannounced::Refused(Capacity::NotLeading.into()),
        }
    }
}

/// All that a gateway asks of a core.
///
/// Contract:
/// - Whoever is spoken for over a connection was introduced on it. A core in another process believes nothing else.
/// - What one connection sends is handed to each shard in the order of the calls of [`Core::send`].
/// - Every request is answered once, also when the core it went to is lost: then with what a retry under the same id finds out.
/// - Deliveries of one shard come in the order of its log. What was missed is told by a reset, after which connections announce
///   anew; a delivery may come before the answer to the announcement it follows from.
pub trait Core: Send + Sync + 'static {
    /// The history of the cluster.
    fn history(&self) -> HistoryId;

    /// Its shards, ascending.
    fn shards(&self) -> Arc<[ShardId]>;

    /// From now on deliveries go to this gateway. Called once.
    fn follow(self: Arc<Self>, gateway: &Arc<Gateway>);

    /// Whether it verifies the token of whomever it is asked for, and gives a pass for it: then the gateway need not.
    fn verifies(&self) -> bool;

    /// Somebody shows this token on a connection. It was found to be good, unless this core [verifies](Core::verifies) it. Called before
    /// anything is asked for him.
    fn introduce(&self, connection: &Connection, token: &str);

    /// Answers what needs no waiting; `None`: [`Core::answer`] does, and may repeat what this has done.
    fn answer_now(&self, caller: Caller, operation: Operation, body: &Bytes) -> Option<Answer>;

    /// Answers an operation that may wait. Called while the connection stands over which it is asked.
    fn answer(self: Arc<Self>, caller: Caller, operation: Operation, body: Bytes) -> BoxFuture<'static, Answer>;

    /// Sends checked messages. `done` is called once with one outcome each, in order, on a thread that must not be held up.
    fn send(&self, sender: UserId, origin: ConnectionId, messages: Vec<Outgoing>, done: Done);

    /// A device is connected from now on, until it is detached.
    fn here(self: Arc<Self>, user: UserId, device: Arc<Device>);

    /// Announces a connection on the shards of its cursors. Gives those on which it has missed nothing, each with the entry as of which that
    /// is so; nothing is known of the others.
    fn announce_to_all(&self, listener: Listener, user: UserId, cursors: Positions) -> BoxFuture<'_, Positions>;

    /// Announces a connection on one shard, and reads what it missed there.
    fn announce(&self, shard: ShardId, announcement: Announcement) -> BoxFuture<'_, Result<Missed, Unannounced>>;

    /// Nothing is delivered to a connection any more. Called when none of its announcements is under way.
    fn detach(&self, gateway: &Gateway, connection: ConnectionId, user: UserId);

    /// A connection that has sent is closed.
    fn forget(&self, connection: ConnectionId);
}
