//! The stream of a client's events.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use skein_client::store::Page;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::device::Device;
use crate::error::SkeinError;
use crate::live::{Entry, EventQueue, REFILL_MESSAGES_MAX};
use crate::records::ClientEvent;
use crate::runtime::{run, run_blocking};
use crate::view::View;

/// The number of events that are prepared in one reading of the store.
const BATCH_EVENTS_MAX: usize = 64;

/// The events of a client, for bots and for notifications. Screens use observers instead.
///
/// A slow reader does not hold up the client. Once 1,024 events wait, the stream reads further messages from the store
/// when their turn comes: still once and in order, but in their newest version, and possibly after later events of
/// other kinds. While 2,048 wait, it drops those other events and reports their number, but it keeps the current
/// connection state.
#[derive(uniffi::Object)]
pub struct EventStream {
    reader: Arc<Reader>,
    stop: CancellationToken,
}

/// The part of a stream that its tasks use.
struct Reader {
    device: Arc<Device>,
    queue: Arc<watch::Sender<EventQueue>>,
    /// The events that have left the queue, and are ready to be returned.
    prepared: Mutex<VecDeque<ClientEvent>>,
    /// Held while events are prepared, which goes on after the caller has stopped waiting.
    turn: Mutex<()>,
}

#[uniffi::export]
impl EventStream {
    /// Returns the next event. Returns null after the change to the state `Closed`, after `cancel` and after a
    /// shutdown.
    pub async fn next(&self) -> Result<Option<ClientEvent>, SkeinError> {
        let mut has_more = true;
        while !self.stop.is_cancelled() {
            let event = self.reader.prepared.lock().pop_front();
            if event.is_some() || !has_more {
                return Ok(event);
            }
            let work = self.stop.clone().run_until_cancelled_owned(Box::pin(self.reader.clone().wait_and_prepare()));
            let outcome = run(async move { work.await.unwrap_or(Ok(false)) }).await;
            has_more = !self.stop.is_cancelled() && outcome?;
        }
        Ok(None)
    }

    /// Ends the stream.
    pub fn cancel(&self) {
        self.stop.cancel();
    }
}

impl EventStream {
    pub(crate) fn open(device: &Arc<Device>) -> EventStream {
        let queue = device.events.open();
        let reader = Reader { device: device.clone(), queue, prepared: Mutex::default(), turn: Mutex::new(()) };
        EventStream { reader: Arc::new(reader), stop: device.stop.child_token() }
    }
}

impl Reader {
    /// Returns false once the final event has been prepared.
    async fn wait_and_prepare(self: Arc<Self>) -> Result<bool, SkeinError> {
        let mut changes = self.queue.subscribe();
        while self.has_nothing_to_do() {
            // Waiting cannot fail, because `self` keeps the channel's sender alive.
            let _ = changes.changed().await;
        }
        run_blocking(move || {
            let _turn = self.turn.lock();
            if self.prepared.lock().is_empty() {
                self.device.view(|view| self.prepare(view))?;
            }
            let is_finished = self.queue.borrow().is_finished();
            Ok(!is_finished)
        })
        .await
    }

    /// Looks at the queue first, because an event is prepared before it leaves the queue.
    fn has_nothing_to_do(&self) -> bool {
        let is_ready = self.queue.borrow().is_ready();
        !is_ready && self.prepared.lock().is_empty()
    }

    /// Moves a batch of events from the queue to `prepared`. After an error, they are still in the queue.
    fn prepare(&self, view: &mut View<'_>) -> Result<(), SkeinError> {
        let gap = self.queue.borrow().next_gap();
        if let Some(gap) = gap {
            let page = view.store.messages(gap.conversation, Page::After(gap.after), REFILL_MESSAGES_MAX)?;
            self.queue.send_modify(|queue| queue.refill(gap, page));
        }
        let mut entries = Vec::new();
        self.queue.send_modify(|queue| entries = queue.first_entries(BATCH_EVENTS_MAX));
        let mut events = Vec::new();
        for entry in &entries {
            events.push(match entry {
                Entry::Message(record) => ClientEvent::MessageReceived { message: view.message(record)? },
                Entry::Other(event) => ClientEvent::clone(event),
            });
        }
        self.prepared.lock().extend(events);
        self.queue.send_modify(|queue| queue.remove_first(entries.len()));
        Ok(())
    }
}
