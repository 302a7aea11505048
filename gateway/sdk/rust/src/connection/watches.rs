//! Passes the frames of a room's watch to its readers.
//!
//! A connection has one watch of a room, which each `group.watch` replaces. So all readers get every reply, whichever of
//! them has asked.
//!
//! Invariants:
//!
//! - A push continues the frame before it. Those of a watch that is being replaced are dropped.
//! - The connection never waits for a reader. One that falls behind is told so.

use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashMap;
use prost::Message;
use skein_ids::{ConversationId, SeqId};
use skein_protocol::operation::Operation;
use skein_protocol::proto;
use tokio::sync::broadcast;

use super::push::decode_body;
use super::{Connection, ConnectionState};
use crate::Error;
use crate::convert::{conversation_id_to_wire, decode_conversation_id};

/// Maximum number of a room's frames that are kept for a slow reader. A busy room has ten a second.
const QUEUED_FRAMES_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Watches(HashMap<ConversationId, Watch>);

struct Watch {
    frames: broadcast::Sender<WatchFrame>,
    /// The id and the `after_seq` of the latest request, until it is answered.
    pending: Option<(u32, SeqId)>,
    readers: usize,
}

/// A frame of a watch. Its body is a `Watched`.
#[derive(Clone)]
pub(crate) enum WatchFrame {
    Reply { after: SeqId, body: Result<Bytes, Error> },
    Push(Bytes),
}

/// A reader of a watch, which does not keep the connection open. The watch ends with its last reader.
pub(crate) struct WatchReader {
    shared: Arc<ConnectionState>,
    room: ConversationId,
    frames: broadcast::Receiver<WatchFrame>,
}

/// The field of a `Watched` that names its room.
#[derive(Message)]
struct WatchedRoom {
    #[prost(bytes = "bytes", tag = "2")]
    conversation: Bytes,
}

impl Connection {
    /// Starts or replaces the watch of a room. The reader's first frame is a reply.
    pub(crate) fn watch(&self, room: ConversationId, after: SeqId) -> WatchReader {
        let shared = self.handle.shared.clone();
        let mut watches = shared.watches.lock();
        let new = || Watch { frames: broadcast::Sender::new(QUEUED_FRAMES_MAX), pending: None, readers: 0 };
        let watch = watches.0.entry(room).or_insert_with(new);
        let conversation = conversation_id_to_wire(room);
        let request = proto::WatchGroup { conversation, after_seq: after.0, ..Default::default() };
        watch.pending = Some((shared.enqueue_without_waiter(Operation::WatchGroup, &request), after));
        watch.readers += 1;
        let frames = watch.frames.subscribe();
        drop(watches);
        shared.wake_writer.notify_one();
        WatchReader { shared, room, frames }
    }
}

impl Watches {
    /// Handles a response for which no caller waits.
    pub(super) fn answered(&mut self, request_id: u32, body: Result<Bytes, Error>) {
        for watch in self.0.values_mut() {
            if let Some((_, after)) = watch.pending.take_if(|(id, _)| *id == request_id) {
                // Sending fails only without a reader, and a watch has one.
                let _ = watch.frames.send(WatchFrame::Reply { after, body });
                return;
            }
        }
    }

    pub(super) fn pushed(&self, body: Bytes) -> Result<(), Error> {
        let room = decode_conversation_id(&decode_body::<WatchedRoom>(body.clone())?.conversation)?;
        if let Some(watch) = self.0.get(&room).filter(|watch| watch.pending.is_none()) {
            let _ = watch.frames.send(WatchFrame::Push(body));
        }
        Ok(())
    }
}

impl WatchReader {
    /// Returns the next frame, or `None` if the reader has missed one or the connection has closed.
    pub(crate) async fn next(&mut self) -> Option<WatchFrame> {
        tokio::select! {
            biased;
            frame = self.frames.recv() => frame.ok(),
            () = self.shared.stop.cancelled() => None,
        }
    }
}

impl Drop for WatchReader {
    fn drop(&mut self) {
        let mut watches = self.shared.watches.lock();
        let Some(watch) = watches.0.get_mut(&self.room) else { return };
        watch.readers -= 1;
        if watch.readers == 0 {
            watches.0.remove(&self.room);
            let request = proto::UnwatchGroup { conversation: conversation_id_to_wire(self.room) };
            self.shared.enqueue_without_waiter(Operation::UnwatchGroup, &request);
            self.shared.wake_writer.notify_one();
        }
    }
}
