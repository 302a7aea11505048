//! Receipts: each member's cursors, which mark how far messages were delivered to them and read by them. Cursor updates
//! are buffered, and replicated in merged batches. Connected members learn of them from the log. Delivered cursors are
//! also forwarded ahead of the log after a call of `Services::pass_receipts_to`, which a node does not make.
//!
//! Invariants:
//!
//! - A buffered cursor (a user's delivered or read position) never points past the newest record that the user can see.
//! - Only the highest of several updates to a cursor is kept, so the buffer is bounded by the number of members with a
//!   pending update rather than by the number of updates.
//! - A cursor update is acknowledged once it is stored, so the user's next read on any node includes it. One that is
//!   refused for the moment stays in the buffer, so it may still be stored.
//! - Each shard has one batch of cursor updates in flight. The pause after a batch grows with its size, up to 25 ms,
//!   so the more receipts arrive, the more of them are merged.
//! - The updates that wait in the buffer of a retired shard are stored on its children.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use hashbrown::{HashMap, HashSet};
use logstore::id::{ConversationId, SeqId, ShardId, UserId};
use parking_lot::Mutex;
use sequencer::state::StateView;
use sequencer::{Command, CursorMove, CursorMoved, ProposalError, ShardHandle, ShardScale, ShardTable};
use smallvec::SmallVec;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::readers::{self, ReadersPage, ReadersQuery};
use super::receipt_check::{self, BufferedCursors, CheckedCursorUpdate, CursorKind, ordinal_at};
use super::receipt_waiters::{MemberKey, PendingRequest, Refusals, Waiters};
use crate::scheduling::concurrent::run_concurrently;
use crate::service::push::badge::BadgeTracker;
use crate::service::push::retraction::Retractions;
use crate::service::{CROSS_SHARD_EFFECTS_TIMEOUT, ServiceContext, parse_conversation_id, timeout};
use crate::tail::Tails;
use crate::{Code, RequestError};

/// The shortest and longest time between the starts of two batches on one shard. The shard's leader may keep a batch for
/// another 25 ms, to store it with the next message.
const BATCH_PAUSE_MIN: Duration = Duration::from_millis(10);
const BATCH_PAUSE_MAX: Duration = Duration::from_millis(25);
/// The delay before a failed batch is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// After a batch of delivered and read positions is stored, the pause lasts this duration, times the number of updates,
/// times the number of shards. A node can thus store 5,000 updates a second before its pauses get longer.
const BATCH_PAUSE_PER_UPDATE: Duration = Duration::from_micros(200);

/// The maximum number of buffered cursors (members' read and delivered positions) per shard, which take about 6 MiB.
/// [`ShardScale`] multiplies it. When the buffer is full, clients are told to retry later.
const PENDING_CURSORS_MAX: usize = 1 << 16;

/// The maximum number of cursor updates per command, which keeps the command below the 64 KiB size limit of a log
/// entry.
const CURSOR_UPDATES_PER_COMMAND: usize = 1000;

/// The receipt service.
pub struct Receipts {
    inner: Arc<ReceiptsInner>,
}

struct ReceiptsInner {
    core: Arc<ServiceContext>,
    /// The buffers by shard id. Those of a split's children are created on first use.
    buffers: Box<[OnceLock<Arc<CursorBuffer>>]>,
    /// Where readers' connected devices are looked up, for their badges.
    tails: OnceLock<Arc<Tails>>,
    /// Where delivered cursors are forwarded before they are stored, if anywhere.
    forward_to: OnceLock<Arc<Tails>>,
    badges: OnceLock<Arc<Mutex<BadgeTracker>>>,
    retractions: OnceLock<Retractions>,
}

/// One shard's pending updates of delivered and read positions (cursors), and the notifications that wake the task that
/// stores them.
struct CursorBuffer {
    shard: ShardId,
    pending: Mutex<PendingCursors>,
    /// Notified when a cursor update is buffered.
    filled: Notify,
    /// Notified when the buffer holds so many cursor updates that they should be stored without waiting for the usual
    /// pause between batches.
    crowded: Notify,
}

/// One shard's cursor updates that have not been replicated yet. They form its next batch.
#[derive(Default)]
struct PendingCursors {
    scale: ShardScale,
    cursors: HashMap<MemberKey, BufferedCursors>,
    waiters: Waiters,
}

/// The updates of one request that have passed validation and advance a cursor.
pub struct CheckedRequest<'a> {
    service: &'a Arc<ReceiptsInner>,
    user: UserId,
    updates: SmallVec<[Update; 1]>,
}

struct Update {
    /// The update's index in its request.
    position: u32,
    shard: ShardId,
    conversation: ConversationId,
    checked: CheckedCursorUpdate,
}

impl Receipts {
    /// Starts the tasks that replicate receipts through the Raft log. They end when the last `Receipts` handle is
    /// dropped.
    pub(in crate::service) fn start(core: Arc<ServiceContext>) -> Receipts {
        let buffers =
            (0..ShardTable::IDS_MAX.max(core.sequencer.shard_table().issued())).map(|_| OnceLock::new()).collect();
        let inner = Arc::new(ReceiptsInner {
            core,
            buffers,
            tails: OnceLock::new(),
            forward_to: OnceLock::new(),
            badges: OnceLock::new(),
            retractions: OnceLock::new(),
        });
        for shard in inner.core.all_shards() {
            inner.buffer_of(shard);
        }
        Receipts { inner }
    }

    /// Another handle to this service.
    pub(in crate::service) fn handle(&self) -> Receipts {
        Receipts { inner: Arc::clone(&self.inner) }
    }

    pub(in crate::service) fn find_devices_in(&self, tails: Arc<Tails>) {
        let _ = self.inner.tails.set(tails);
    }

    pub(in crate::service) fn forward_receipts_to(&self, tails: Arc<Tails>) {
        if self.inner.forward_to.set(tails).is_err() {
            tracing::warn!("receipt forwarding is already set up; ignoring the second setup");
        }
    }

    /// Starts reporting read receipts to `badges`, which tracks the unread counts shown on users' phones. A reader's
    /// phones may still show notifications for messages that are now read. Only the first call has an effect.
    pub(crate) fn set_badge_tracker(&self, badges: Arc<Mutex<BadgeTracker>>) {
        let _ = self.inner.badges.set(badges);
    }

    /// Starts closing the notifications of messages that are read. Only the first call has an effect.
    pub(crate) fn set_retractions(&self, retractions: Retractions) {
        let _ = self.inner.retractions.set(retractions);
    }

    /// Closes the notification of a conversation that the user has read up to `read`, on the devices that are not connected.
    pub(in crate::service) fn retract_notification(&self, user: UserId, conversation: ConversationId, read: SeqId) {
        self.inner.retract_notification(user, conversation, read);
    }

    /// Advances the user's delivered cursors, and returns once they are stored. Returns (index in `moves`, reason) for
    /// each rejected update.
    pub async fn delivered(&self, user: UserId, moves: &[(ConversationId, SeqId)]) -> Vec<(u32, RequestError)> {
        self.inner.check_and_store(user, moves, CursorKind::Delivered).await
    }

    /// Advances the user's read cursors, and returns once they are stored. Returns (index in `moves`, reason) for each
    /// rejected update.
    pub async fn read(&self, user: UserId, moves: &[(ConversationId, SeqId)]) -> Vec<(u32, RequestError)> {
        self.inner.check_and_store(user, moves, CursorKind::Read).await
    }

    /// Validates a request without waiting. Returns `None` if that is not possible, or if any update might be rejected.
    #[doc(hidden)]
    pub fn check_in_memory(
        &self,
        user: UserId,
        moves: &[(ConversationId, SeqId)],
        which: CursorKind,
    ) -> Option<CheckedRequest<'_>> {
        let mut updates = SmallVec::with_capacity(moves.len());
        for (position, &(conversation, seq)) in (0..).zip(moves) {
            if seq == SeqId(0) || parse_conversation_id(conversation).is_err() {
                return None;
            }
            let shard = self.inner.core.sequencer.handle_of(conversation);
            if let Some(checked) = receipt_check::check_in_memory(shard, user, (conversation, seq), which)?.ok()? {
                updates.push(Update { position, shard: shard.id(), conversation, checked });
            }
        }
        Some(CheckedRequest { service: &self.inner, user, updates })
    }

    /// Rejects receipts with seq_id 0, which would otherwise succeed but change nothing. The exception is an empty
    /// conversation, where 0 is the latest seq_id and is accepted.
    pub async fn check_positions(&self, user: UserId, moves: &[(ConversationId, SeqId)]) -> Vec<(u32, RequestError)> {
        let mut refused = Vec::new();
        for (position, &(conversation, seq)) in moves.iter().enumerate() {
            let first = (conversation, SeqId(1));
            if seq == SeqId(0) && receipt_check::may_read(&self.inner.core, user, first).await {
                let fault = RequestError::new(Code::BadField, "seq_id: must be at least 1 in a receipt");
                refused.push((position as u32, fault));
            }
        }
        refused
    }

    /// Reports which of the other members who can see a message have received and read it.
    pub async fn readers(&self, reader: UserId, query: ReadersQuery) -> Result<ReadersPage, RequestError> {
        parse_conversation_id(query.conversation)?;
        readers::list_message_readers(&self.inner.core, reader, query).await
    }

    /// Replicates all buffered updates of delivered and read positions. Called during graceful shutdown.
    pub async fn flush(&self) {
        self.inner.flush().await;
    }
}

impl CheckedRequest<'_> {
    /// Buffers the updates. Calls `reply` with those that failed, once the others are stored. An urgent request cuts the
    /// pause between batches short.
    pub fn store(mut self, is_urgent: bool, reply: impl FnOnce(Refusals) + Send + 'static) {
        let request = PendingRequest::new(Box::new(reply));
        let forward_to = self.service.forward_to.get();
        self.updates.sort_by_key(|update| update.shard);
        for updates in self.updates.chunk_by(|one, next| one.shard == next.shard) {
            let shard = updates[0].shard;
            let delivered =
                self.service.buffer_of(shard).add(self.user, updates, &request, is_urgent, forward_to.is_some());
            if let Some(tails) = forward_to.filter(|_| !delivered.is_empty()) {
                tails.forward_receipts(shard, &delivered);
            }
        }
    }
}

impl ReceiptsInner {
    /// Validates and stores a request's updates. Returns those that failed, in request order.
    async fn check_and_store(
        self: &Arc<Self>,
        user: UserId,
        moves: &[(ConversationId, SeqId)],
        which: CursorKind,
    ) -> Refusals {
        let (mut updates, mut refused) = (SmallVec::new(), Vec::new());
        let results = receipt_check::check_updates(&self.core, user, moves, which).await;
        for ((position, &(conversation, _)), result) in (0..).zip(moves).zip(results) {
            let shard = self.core.shard_of(conversation).id();
            match result {
                Ok(checked) => updates.extend(checked.map(|checked| Update { position, shard, conversation, checked })),
                Err(fault) => refused.push((position, fault)),
            }
        }
        let (reply, replied) = oneshot::channel();
        CheckedRequest { service: self, user, updates }.store(false, |failed| drop(reply.send(failed)));
        refused.extend(replied.await.expect("every request is answered"));
        refused.sort_by_key(|(position, _)| *position);
        refused
    }

    /// A shard's buffer. The first call starts the tasks that serve it.
    fn buffer_of(self: &Arc<Self>, shard: ShardId) -> &CursorBuffer {
        self.buffers[usize::from(shard.0)].get_or_init(|| {
            let buffer = CursorBuffer::new(shard, self.core.sequencer.shard_scale());
            tokio::spawn(run_replication_loop(Arc::downgrade(self), Arc::clone(&buffer)));
            tokio::spawn(expire_waiters(Arc::downgrade(self), Arc::downgrade(&buffer)));
            buffer
        })
    }

    async fn flush(&self) {
        let batches: Vec<_> =
            self.buffers.iter().filter_map(OnceLock::get).map(|buffer| self.store_batch(buffer)).collect();
        run_concurrently(batches).await;
    }

    /// Stores a shard's pending receipt cursors (how far members have received and read) as one batch, and returns when
    /// the next batch is due. Cursors that the shard cannot accept now are kept for the next batch.
    async fn store_batch(&self, buffer: &CursorBuffer) -> Instant {
        let (sequencer, shard, pending) = (&self.core.sequencer, self.core.shard(buffer.shard), &buffer.pending);
        let (mut cursors, batch) = pending.lock().take_batch();
        let (began, mut stored) = (Instant::now(), Ok(()));
        let left_out = load_read_ordinals(&self.core, &mut cursors).await;
        for chunk in cursors.chunks(CURSOR_UPDATES_PER_COMMAND) {
            if stored.is_ok() {
                stored = sequencer.across_splits(|| self.store_on_owners(shard, chunk)).await;
            }
            if let Err(error) = stored {
                tracing::debug!(shard = %shard.id(), ?error, "cannot store receipt cursor updates; will retry");
                pending.lock().requeue_cursors(chunk);
            }
        }
        let outcome = stored.map_err(RequestError::from);
        let waiters = pending.lock().waiters.take_batch(batch);
        for waiter in waiters {
            match left_out.contains(&waiter.member) {
                true => waiter.complete(&outcome.clone().and(Err(unreadable_record_error()))),
                false => waiter.complete(&outcome),
            }
        }
        match stored {
            Ok(()) => began + pause_after_batch(cursors.len(), sequencer.handles().len()),
            Err(_) => Instant::now() + RETRY_AFTER,
        }
    }

    /// Stores the cursors that were buffered for `shard` there, or on its descendants.
    async fn store_on_owners(
        &self,
        shard: &ShardHandle,
        cursors: &[(MemberKey, BufferedCursors)],
    ) -> Result<(), ProposalError> {
        if self.core.sequencer.shard_table().is_live(shard.id()) {
            return self.store(shard, cursors).await;
        }
        let groups = self.core.group_by_shard(cursors.to_vec(), |((conversation, _), _)| *conversation);
        for (owner, cursors) in groups {
            self.store(owner, &cursors).await?;
        }
        Ok(())
    }

    async fn store(&self, shard: &ShardHandle, cursors: &[(MemberKey, BufferedCursors)]) -> Result<(), ProposalError> {
        let before = self.read_and_notified(shard, cursors).await;
        let moves = cursors.iter().map(build_cursor_update).collect();
        shard.execute(Command::MoveCursors(moves)).await?;
        self.report_reads_to_badges(cursors, &before);
        if self.retractions.get().is_some() && before.iter().any(Option::is_some) {
            let after = self.read_and_notified(shard, cursors).await;
            self.retract_newly_read(cursors, &before, &after);
        }
        Ok(())
    }

    /// For each update of a read cursor, the stored read cursor and the last record of which its user was notified. Empty
    /// if no push provider needs it, or the read fails: the users' next notifications then correct their badges.
    async fn read_and_notified(
        &self,
        shard: &ShardHandle,
        cursors: &[(MemberKey, BufferedCursors)],
    ) -> Vec<Option<ReadAndNotified>> {
        if self.badges.get().is_none() && self.retractions.get().is_none() {
            return Vec::new();
        }
        let stored = |state: &StateView<'_>, &((conversation, user), noted): &(MemberKey, BufferedCursors)| {
            let row = (noted.read > SeqId(0)).then(|| state.member(conversation, user))??;
            Some(ReadAndNotified { read: row.read, notified: row.woken })
        };
        let looked = shard.look(|state| cursors.iter().map(|cursor| stored(state, cursor)).collect::<Vec<_>>());
        looked.await.unwrap_or_default()
    }

    /// Marks users' badges (the unread counts on their phones) as stale if they have read messages that triggered, or
    /// may have triggered, a push notification.
    fn report_reads_to_badges(&self, cursors: &[(MemberKey, BufferedCursors)], before: &[Option<ReadAndNotified>]) {
        let (Some(badges), Some(tails)) = (self.badges.get(), self.tails.get()) else { return };
        let (now, mut badges) = (self.core.sequencer.clock().now(), badges.lock());
        for (&((_, user), _), before) in cursors.iter().zip(before).filter(|((_, noted), _)| noted.read > SeqId(0)) {
            let was_notified = before.is_some_and(|before| before.notified > before.read);
            badges.read(user, was_notified, || connected_devices(tails, user), now);
        }
    }

    /// Closes the notifications that the cursors have passed, including any that was recorded while they were stored.
    fn retract_newly_read(
        &self,
        cursors: &[(MemberKey, BufferedCursors)],
        before: &[Option<ReadAndNotified>],
        after: &[Option<ReadAndNotified>],
    ) {
        for ((&((conversation, user), noted), before), after) in cursors.iter().zip(before).zip(after) {
            if before.zip(*after).is_some_and(|(old, new)| old.read < new.notified && new.notified <= noted.read) {
                self.retract_notification(user, conversation, noted.read);
            }
        }
    }

    fn retract_notification(&self, user: UserId, conversation: ConversationId, read: SeqId) {
        if let (Some(retractions), Some(tails)) = (self.retractions.get(), self.tails.get()) {
            retractions.read(user, conversation, read, connected_devices(tails, user));
        }
    }
}

/// A member's read cursor, and the last record of which they were notified.
#[derive(Clone, Copy)]
struct ReadAndNotified {
    read: SeqId,
    notified: SeqId,
}

fn connected_devices(tails: &Tails, user: UserId) -> Vec<String> {
    tails.presences().devices_of(user).into_iter().map(|device| device.name).collect()
}

/// Stores one shard's buffered delivered and read positions in batches, until the services are dropped.
async fn run_replication_loop(inner: Weak<ReceiptsInner>, buffer: Arc<CursorBuffer>) {
    loop {
        let _ = tokio::time::timeout(RETRY_AFTER, buffer.filled.notified()).await;
        let Some(inner) = inner.upgrade() else { return };
        if buffer.pending.lock().cursors.is_empty() {
            continue;
        }
        let due = inner.store_batch(&buffer).await;
        drop(inner);
        if due > Instant::now() {
            let _ = tokio::time::timeout_at(due, buffer.crowded.notified()).await;
        }
    }
}

/// Returns how long to pause after storing a batch of delivered and read positions. `moves` is the number of updates in
/// the batch, and `shards` is the cluster's number of shards.
fn pause_after_batch(moves: usize, shards: usize) -> Duration {
    BATCH_PAUSE_PER_UPDATE
        .saturating_mul(u32::try_from(moves * shards).unwrap_or(u32::MAX))
        .clamp(BATCH_PAUSE_MIN, BATCH_PAUSE_MAX)
}

/// Answers the updates that a shard has not stored in time, until the services are dropped.
async fn expire_waiters(inner: Weak<ReceiptsInner>, buffer: Weak<CursorBuffer>) {
    while let Some(deadline) =
        inner.upgrade().zip(buffer.upgrade()).map(|(inner, buffer)| expire_overdue_waiters(&inner, &buffer))
    {
        tokio::time::sleep_until(deadline).await;
    }
}

/// Returns the earliest time at which another update can be overdue.
fn expire_overdue_waiters(inner: &ReceiptsInner, buffer: &CursorBuffer) -> Instant {
    let (pending, now) = (&buffer.pending, Instant::now());
    let overdue = pending.lock().waiters.take_overdue(now);
    if !overdue.is_empty() {
        let outcome = match has_lost_leader(inner.core.shard(buffer.shard)) {
            true => Err(ProposalError::NotLeading.into()),
            false => Err(timeout("storing the receipt")),
        };
        overdue.into_iter().for_each(|waiter| waiter.complete(&outcome));
    }
    pending.lock().waiters.next_deadline().unwrap_or(now + CROSS_SHARD_EFFECTS_TIMEOUT)
}

fn has_lost_leader(shard: &ShardHandle) -> bool {
    shard.local().is_some_and(|replica| !replica.is_current())
}

/// Fills in the ordinals of read positions that are in segment files. A position whose record cannot be loaded right now
/// is dropped, and its member is returned.
async fn load_read_ordinals(core: &ServiceContext, cursors: &mut [(MemberKey, BufferedCursors)]) -> HashSet<MemberKey> {
    let mut left_out = HashSet::new();
    for (member, noted) in cursors {
        if noted.read == SeqId(0) || noted.read_ordinal.is_some() {
            continue;
        }
        noted.read_ordinal = ordinal_at(&core.shard_of(member.0), member.0, noted.read).await;
        if noted.read_ordinal.is_none() {
            noted.read = SeqId(0);
            left_out.insert(*member);
        }
    }
    left_out
}

fn unreadable_record_error() -> RequestError {
    RequestError::later(Code::Unavailable, "the record at the read position is unavailable", RETRY_AFTER)
}

fn build_cursor_update(&((conversation, user), noted): &(MemberKey, BufferedCursors)) -> CursorMove {
    let BufferedCursors { delivered, read, read_ordinal } = noted;
    CursorMove { conversation, user, delivered, read, read_ordinal: read_ordinal.unwrap_or_default() }
}

impl CursorBuffer {
    fn new(shard: ShardId, scale: ShardScale) -> Arc<CursorBuffer> {
        let pending = Mutex::new(PendingCursors { scale, ..PendingCursors::default() });
        Arc::new(CursorBuffer { shard, pending, filled: Notify::new(), crowded: Notify::new() })
    }

    /// Buffers a request's updates for this shard. If `is_forwarding`, returns the delivered cursors to forward to the
    /// other members.
    fn add(
        &self,
        user: UserId,
        updates: &[Update],
        request: &Arc<PendingRequest>,
        is_urgent: bool,
        is_forwarding: bool,
    ) -> SmallVec<[CursorMoved; 1]> {
        let (mut moved, deadline) = (SmallVec::new(), Instant::now() + CROSS_SHARD_EFFECTS_TIMEOUT);
        let mut pending = self.pending.lock();
        for &Update { position, conversation, ref checked, .. } in updates {
            let CheckedCursorUpdate { noted, read, read_ordinal, is_told } = *checked;
            match pending.buffer_update((conversation, user), noted) {
                Ok(is_news) => {
                    pending.waiters.push(request, position, (conversation, user), deadline);
                    let delivered = noted.delivered;
                    if is_forwarding && is_news && is_told && delivered > SeqId(0) {
                        moved.push(CursorMoved { conversation, user, delivered, read, read_ordinal, kept: None });
                    }
                }
                Err(fault) => request.refuse(position, fault),
            }
        }
        self.filled.notify_one();
        if is_urgent || pending.cursors.len() > PENDING_CURSORS_MAX / 2 {
            self.crowded.notify_one();
        }
        moved
    }
}

impl PendingCursors {
    /// Merges a cursor update into the buffer. Returns `false` if it does not advance the buffered cursor.
    fn buffer_update(&mut self, key: MemberKey, new: BufferedCursors) -> Result<bool, RequestError> {
        if self.cursors.len() >= self.scale.apply(PENDING_CURSORS_MAX) && !self.cursors.contains_key(&key) {
            return Err(RequestError::later(Code::Busy, "too many receipt updates are pending", RETRY_AFTER));
        }
        let kept = self.cursors.entry(key).or_default();
        let is_news = new.delivered > kept.delivered || new.read > kept.read;
        kept.delivered = kept.delivered.max(new.delivered);
        if new.read > kept.read {
            (kept.read, kept.read_ordinal) = (new.read, new.read_ordinal);
        }
        Ok(is_news)
    }

    fn requeue_cursors(&mut self, cursors: &[(MemberKey, BufferedCursors)]) {
        for &(reader, noted) in cursors {
            // This fails if newer read positions have filled the buffer in the meantime. Ignore the error, because
            // clients will report the dropped positions again.
            let _ = self.buffer_update(reader, noted);
        }
    }

    /// Removes and returns the pending cursors as one batch, with the batch's number.
    fn take_batch(&mut self) -> (Vec<(MemberKey, BufferedCursors)>, u64) {
        (self.cursors.drain().collect(), self.waiters.close_batch())
    }
}

#[cfg(test)]
mod tests {
    use logstore::id::Ordinal;

    use super::*;

    const MEMBER_KEY: (ConversationId, UserId) = (ConversationId(2 << 126 | 1), UserId(1));

    fn delivered(seq: u64) -> BufferedCursors {
        BufferedCursors { delivered: SeqId(seq), ..BufferedCursors::default() }
    }

    fn read(seq: u64) -> BufferedCursors {
        BufferedCursors { read: SeqId(seq), read_ordinal: Some(Ordinal(seq)), ..BufferedCursors::default() }
    }

    #[test]
    fn only_the_highest_of_several_cursor_moves_is_buffered() {
        let mut pending = PendingCursors::default();
        assert_eq!(pending.buffer_update(MEMBER_KEY, delivered(5)), Ok(true));
        assert_eq!(pending.buffer_update(MEMBER_KEY, delivered(3)), Ok(false));
        assert_eq!(pending.buffer_update(MEMBER_KEY, read(4)), Ok(true));
        assert_eq!(pending.buffer_update(MEMBER_KEY, read(2)), Ok(false));
        let (due, _) = pending.take_batch();
        assert_eq!(due.len(), 1);
        let (_, noted) = due[0];
        assert_eq!((noted.delivered, noted.read, noted.read_ordinal), (SeqId(5), SeqId(4), Some(Ordinal(4))));
        assert!(pending.take_batch().0.is_empty());
    }

    #[test]
    fn the_pause_between_batches_is_short_until_there_are_many_updates() {
        let pauses = [1, 25, PENDING_CURSORS_MAX].map(|moves| pause_after_batch(moves, 4));
        assert_eq!(pauses, [BATCH_PAUSE_MIN, Duration::from_millis(20), BATCH_PAUSE_MAX]);
    }

    #[test]
    fn a_cursor_that_is_put_back_does_not_replace_a_newer_one() {
        let mut pending = PendingCursors::default();
        pending.buffer_update(MEMBER_KEY, read(4)).unwrap();
        let (taken, _) = pending.take_batch();
        pending.buffer_update(MEMBER_KEY, read(6)).unwrap();
        pending.requeue_cursors(&taken);
        assert_eq!(pending.take_batch().0[0].1.read, SeqId(6));
    }

    #[test]
    fn pending_cursors_are_bounded() {
        let mut pending = PendingCursors::default();
        for user in 1..=PENDING_CURSORS_MAX as u64 {
            assert_eq!(pending.buffer_update((MEMBER_KEY.0, UserId(user + 1)), delivered(1)), Ok(true));
        }
        assert_eq!(pending.buffer_update(MEMBER_KEY, delivered(1)).unwrap_err().code, Code::Busy);
        assert_eq!(pending.buffer_update((MEMBER_KEY.0, UserId(2)), delivered(2)), Ok(true));
    }

    #[test]
    fn few_shards_buffer_as_many_cursors_as_64() {
        let buffer = CursorBuffer::new(ShardId(0), ShardScale::for_shards(32));
        let fits =
            |user: &u64| buffer.pending.lock().buffer_update((MEMBER_KEY.0, UserId(*user)), delivered(1)).is_ok();
        assert_eq!((1..1 << 20).take_while(fits).count(), 2 * PENDING_CURSORS_MAX);
    }
}
