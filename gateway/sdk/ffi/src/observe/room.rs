//! The observer of a room.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use skein_client::store::Store;
use skein_client::{Options, Room, RoomTimeline, User};
use tokio::sync::OnceCell;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::convert::{parse_conversation, parse_count};
use crate::device::Device;
use crate::error::SkeinError;
use crate::options::{GuestOptions, check_server, tls_for};
use crate::records::RoomSnapshot;
use crate::runtime::{run, run_blocking};
use crate::view::View;

const MESSAGES_MAX: u32 = 500;

/// Watches a room, and keeps its newest messages in memory. It goes on after a reconnect.
#[derive(uniffi::Object)]
pub struct RoomObserver {
    /// `None` after `cancel`, which thereby ends the watch.
    watch: Mutex<Option<Arc<Watch>>>,
    delivered: Mutex<Option<RoomSnapshot>>,
    stop: CancellationToken,
}

struct Watch {
    room: Room,
    /// `None` for a guest.
    device: Option<Arc<Device>>,
    /// `None` before the first batch.
    timeline: Mutex<Option<RoomTimeline>>,
    messages_max: usize,
    empty_store: OnceCell<Store>,
}

#[uniffi::export]
impl RoomObserver {
    /// Connects without an account, to watch the newest `limit` messages of a room that is open to anyone. Fails with
    /// the code `unauthenticated` if the server admits no guests.
    #[uniffi::constructor(default(limit = 200))]
    pub async fn as_guest(options: GuestOptions, room: String, limit: i32) -> Result<RoomObserver, SkeinError> {
        let (group, limit) = (parse_conversation(&room)?, parse_messages_max(limit)?);
        let GuestOptions { server, uses_tls, trusted_roots_pem } = options;
        check_server(&server)?;
        let room = run(async move {
            let address = server.clone();
            let tls = run_blocking(move || tls_for(&address, uses_tls, trusted_roots_pem.as_deref())).await?;
            Ok(Room::open_as_guest(&server, Options { tls, ..Options::default() }, group).await?)
        });
        Ok(RoomObserver::on(room.await?, None, limit))
    }

    /// Returns the room once the server has answered, and from then on when it has changed. Returns null after `cancel`
    /// or a shutdown. Fails with the code `no_such_conversation` if the room is closed, or with `banned`.
    pub async fn next(&self) -> Result<Option<RoomSnapshot>, SkeinError> {
        let Some(watch) = self.watch.lock().clone() else { return Ok(None) };
        let previous = self.delivered.lock().clone();
        let work = self.stop.clone().run_until_cancelled_owned(Box::pin(watch.read_other_than(previous)));
        let outcome = run(async move { work.await.transpose() }).await;
        if self.stop.is_cancelled() {
            return Ok(None);
        }
        outcome.inspect(|snapshot| self.delivered.lock().clone_from(snapshot))
    }

    /// Ends the observation.
    pub fn cancel(&self) {
        self.stop.cancel();
        *self.watch.lock() = None;
    }
}

impl RoomObserver {
    pub(crate) fn open(device: &Arc<Device>, room: &str, limit: i32) -> Result<RoomObserver, SkeinError> {
        let (group, limit) = (parse_conversation(room)?, parse_messages_max(limit)?);
        Ok(RoomObserver::on(device.running_client()?.open_room(group), Some(device.clone()), limit))
    }

    fn on(room: Room, device: Option<Arc<Device>>, messages_max: usize) -> RoomObserver {
        let stop = device.as_ref().map(|device| device.stop.child_token()).unwrap_or_default();
        let watch = Watch { room, device, timeline: Mutex::new(None), messages_max, empty_store: OnceCell::new() };
        RoomObserver { watch: Mutex::new(Some(Arc::new(watch))), delivered: Mutex::new(None), stop }
    }
}

impl Watch {
    async fn read_other_than(self: Arc<Self>, previous: Option<RoomSnapshot>) -> Result<RoomSnapshot, SkeinError> {
        loop {
            // A slow reader skips to the newest state. The room repeats an error, so it is left for later.
            while let Ok(Ok(())) = timeout(Duration::ZERO, self.apply_next_batch()).await {}
            let (now, mut time_to_expiry) = (self.room.clock().server_time(SystemTime::now()), Duration::MAX);
            let timeline = self.timeline.lock().as_mut().map(|timeline| {
                if let Some(expiry) = timeline.remove_expired(now) {
                    time_to_expiry = Duration::from_millis(expiry.0 - now.0);
                }
                timeline.clone()
            });
            if let Some(timeline) = timeline {
                let snapshot = self.describe(timeline).await?;
                if previous.as_ref() != Some(&snapshot) {
                    return Ok(snapshot);
                }
            }
            timeout(time_to_expiry, self.apply_next_batch()).await.unwrap_or(Ok(()))?;
        }
    }

    async fn apply_next_batch(&self) -> Result<(), SkeinError> {
        let batch = self.room.next().await?;
        self.timeline.lock().get_or_insert_with(|| RoomTimeline::new(self.messages_max)).apply(batch);
        Ok(())
    }

    async fn describe(&self, timeline: RoomTimeline) -> Result<RoomSnapshot, SkeinError> {
        let store = self.empty_store.get_or_try_init(|| run_blocking(|| Ok(Store::in_memory()?))).await?.clone();
        let user: Option<User> = self.device.as_ref().and_then(|device| device.user.lock().clone());
        run_blocking(move || View::new(&store, &Mutex::default(), user)?.room(&timeline)).await
    }
}

fn parse_messages_max(limit: i32) -> Result<usize, SkeinError> {
    Ok(parse_count("limit", limit, 1..=MESSAGES_MAX)? as usize)
}
