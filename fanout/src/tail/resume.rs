//! A gateway that comes from another replica: its connections go on here where they were there, and announce nothing.
//!
//! ```text
//!   log        ────────┬────────────────────────┬──────────────────────▶
//!                    after                  dispatched           applied
//!   gateway     has it │ is given it by itself  │ is given it with all others
//! ```
//!
//! What always holds: its audience begins as it was at `after`, which is that of applied state with every membership record since then
//! taken back; so who left meanwhile hears of it, and who joined is seated when the tail says so. It is put among the others between two
//! entries: everybody is given what concerns him once and in order. Where the tail has lost something, or has not come so far, the gateway is
//! told that it has missed it, and its connections announce themselves. Who is nowhere on the shard has missed nothing there, and only waits.

use std::sync::Arc;
use std::time::Duration;

use logstore::id::{ConnectionId, ConversationId, LogIndex, SeqId, ShardId, UserId};
use sequencer::state::Look;
use sequencer::{TailBatch, TailStep};
use tokio::sync::oneshot;

use super::attach::{is_group, seat_in};
use super::dispatcher::{Sinks, hand_out, told_to_all};
use super::{GatewayId, Hub, Lanes, Listener, ShardTail, Tails};

/// Users looked at together: apply waits meanwhile.
const USERS_AT_ONCE: usize = 64;
/// Connections that are taken over before others have a turn: a tenth of a millisecond.
const TAKEN_IN_A_TURN: usize = 256;
/// When who led is gone, replicas learn only from the next leader how far the log is committed. Connections that announced themselves
/// would wait for the same.
const RESUME_WAIT: Duration = Duration::from_secs(3);

/// Connections that were in the audiences of another node.
#[derive(Clone, Debug)]
pub struct Resume {
    gateway: GatewayId,
    /// Each with the shards on which its user is nowhere.
    connections: Arc<[(ConnectionId, UserId, Lanes)]>,
}

impl Resume {
    /// A gateway that has more connections than this hands them over in parts.
    pub const TOGETHER: usize = 1 << 16;
}

/// Connections on their way into a shard's hub.
pub(super) struct Joining {
    gateway: GatewayId,
    /// Their own.
    hub: Hub,
    /// They have everything up to here.
    upto: LogIndex,
    done: oneshot::Sender<Result<LogIndex, Missed>>,
}

/// Not everything up to here can be told.
struct Missed(LogIndex);

impl Tails {
    /// Takes connections of a gateway that were in the audiences of another node; [`Tails::resume`] follows for each shard.
    pub async fn take_over(&self, gateway: GatewayId, connections: &[(ConnectionId, UserId)]) -> Resume {
        let wait =
            |&(connection, user)| (connection, user, self.whereabouts.wait(Listener { gateway, connection }, user));
        let mut taken = Vec::with_capacity(connections.len());
        for some in connections.chunks(TAKEN_IN_A_TURN) {
            taken.extend(some.iter().map(wait));
            tokio::task::yield_now().await;
        }
        if !self.sinks.has(gateway) {
            // It has gone meanwhile, and they would stay.
            self.unregister(gateway).await;
        }
        Resume { gateway, connections: taken.into() }
    }

    /// Puts them into the audience of a shard of which they have everything up to `after`. Returns the entry up to which they have
    /// everything then, or have been told by a reset that they missed it; what follows is delivered as to all others.
    pub async fn resume(&self, resume: &Resume, shard: ShardId, after: LogIndex) -> LogIndex {
        let Some(tail) = self.tail(shard) else { return LogIndex(0) };
        match tail.resume(resume, after, &self.sinks).await {
            Ok(upto) => upto,
            Err(Missed(floor)) => {
                self.sinks.with(resume.gateway, |sink| sink.reset(shard, floor));
                floor
            }
        }
    }
}

impl ShardTail {
    async fn resume(&self, resume: &Resume, after: LogIndex, sinks: &Sinks) -> Result<LogIndex, Missed> {
        let missed = || Missed(self.shard.applied());
        self.catch_up(after, RESUME_WAIT).await.map_err(|_| missed())?;
        let hub = self.audience_at(resume, after).await.ok_or_else(missed)?;
        let (done, joined) = oneshot::channel();
        let mut joining = Joining { gateway: resume.gateway, hub, upto: after, done };
        // Nearly all of it here, for the others wait while the dispatcher does the rest.
        joining.catch_up(self, self.dispatched(), sinks).await?;
        self.joining.send(joining).await.map_err(|_| missed())?;
        joined.await.unwrap_or_else(|_| Err(missed()))
    }

    /// Who was to hear what after an entry that is applied; `None` if that cannot be told any more.
    async fn audience_at(&self, resume: &Resume, after: LogIndex) -> Option<Hub> {
        let here: Vec<_> = resume.connections.iter().filter(|(.., nowhere)| !nowhere.has(self.id)).collect();
        let (mut hub, mut seen) = (Hub::new(self.id), after);
        for connections in here.chunks(USERS_AT_ONCE) {
            let seats = |state: &Look<'_>| connections.iter().map(|(_, user, _)| seats_of(state, *user)).collect();
            let (seats, applied): (Vec<_>, _) =
                self.shard.look(|state, _| (seats(state), state.applied())).await.ok()?;
            seen = seen.max(applied);
            for (&&(connection, user, _), seats) in connections.iter().zip(seats) {
                hub.announce(Listener { gateway: resume.gateway, connection }, user, seats.into_iter());
            }
        }
        let since = self.entries_between(after, seen).await?;
        since.iter().rev().for_each(|entry| hub.take_back(entry));
        Some(hub)
    }

    /// Entries above `after`, up to `upto` at least; `None` if the tail has lost some.
    async fn entries_between(&self, after: LogIndex, upto: LogIndex) -> Option<Vec<Arc<TailBatch>>> {
        let (mut reader, mut entries, mut reached) = (self.shard.tail(after), Vec::new(), after);
        while reached < upto {
            let Some(TailStep::Batches(next)) = reader.next().await else { return None };
            reached = next.last()?.applied.index;
            entries.extend(next);
        }
        Some(entries)
    }
}

/// The groups in which a user is a member, and since which record.
pub(super) fn seats_of(state: &Look<'_>, user: UserId) -> Vec<(ConversationId, SeqId)> {
    let groups = state.places_of(user).into_iter().filter(|id| is_group(*id));
    groups.filter_map(|id| seat_in(id, state.member(id, user)?)).collect()
}

impl Joining {
    /// Gives them what they lack up to an entry that was dispatched.
    async fn catch_up(&mut self, tail: &ShardTail, upto: LogIndex, sinks: &Sinks) -> Result<(), Missed> {
        let mut reader = tail.shard.tail(self.upto);
        while self.upto < upto {
            let entries = match reader.try_next() {
                Some(TailStep::Batches(entries)) => entries,
                Some(TailStep::Reset { floor }) => return Err(Missed(floor)),
                None => return Err(Missed(upto)),
            };
            for entry in entries.iter().filter(|entry| entry.applied.index <= upto) {
                if entry.applied.opened {
                    return Err(Missed(upto));
                }
                let told_to_all = told_to_all(tail, entry, !self.hub.is_empty()).await;
                hand_out(self.hub.dispatch(entry, &told_to_all), sinks);
                self.upto = entry.applied.index;
            }
        }
        Ok(())
    }

    /// Puts them among the others. Called by the dispatcher between two entries.
    pub(super) async fn join(mut self, tail: &ShardTail, sinks: &Sinks) {
        let dispatched = tail.dispatched();
        let caught_up = self.catch_up(tail, dispatched, sinks).await;
        let Joining { gateway, hub: joining, done, .. } = self;
        let joined = caught_up.map(|()| {
            let mut hub = tail.hub.lock();
            // One that is gone is taken out of the sinks first, and of the hub then.
            if sinks.has(gateway) {
                hub.take_in(joining);
            }
            dispatched
        });
        let _ = done.send(joined);
    }
}
