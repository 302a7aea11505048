//! Rooms: groups that are read without joining them.
//!
//! A room has no task. [`Room::next`] takes the frames that the connection has kept, and watches again from the
//! room's `position` whenever they do not continue it.
//!
//! Invariant: a batch continues the previous one, or has `restarted` set.

mod batch;
mod position;
mod timeline;

use std::sync::Arc;
use std::time::Duration;

use skein_ids::{ConversationId, SeqId};
use skein_model::Code;
use tokio::time::{Instant, sleep_until};

pub use batch::{RoomBatch, RoomSender, RoomSettings};
pub use timeline::{RoomMessage, RoomTimeline};

use self::position::{Position, Progress};
use crate::connection::WatchReader;
use crate::session::{Connect, is_retryable};
use crate::{
    Backoff, Connection, Error, MessageClock, Options, Outgoing, Refusal, Session, SessionOptions, SessionSender,
    Stored,
};

/// A group that is watched without joining it. The first call of [`Room::next`] begins the watch, and dropping the room
/// ends it. In between, it continues through reconnects.
///
/// A room that is read slowly holds up nothing else. It gets the newest records, the number skipped, and all that
/// [must not be skipped](RoomBatch::skipped).
pub struct Room {
    id: ConversationId,
    connect: Box<Connect>,
    clock: parking_lot::Mutex<MessageClock>,
    watcher: tokio::sync::Mutex<Watcher>,
}

struct Watcher {
    position: Position,
    reader: Option<WatchReader>,
    /// Set if the room must watch again, and not before this time.
    watch_at: Option<Instant>,
    backoff: Backoff,
    ended: Option<Error>,
}

impl SessionSender {
    /// Opens a room on this session. Another task must consume the session's events meanwhile, unless the [`Session`]
    /// has been dropped.
    pub fn open_room(&self, group: ConversationId) -> Room {
        Room::new(group, self.connector())
    }
}

impl Room {
    /// Opens a room without an account, on a connection of its own. Fails if the first attempt to connect does, and with
    /// `unauthenticated` if the server admits no guests.
    pub async fn open_as_guest(server: &str, options: Options, group: ConversationId) -> Result<Room, Error> {
        let options = SessionOptions { connection: options, attach: false, ..SessionOptions::default() };
        match Session::start(server, options, Arc::new(String::new())).await {
            Err(error) if error.code() == Some(Code::Unauthenticated) => {
                Err(Refusal::local(Code::Unauthenticated, "this server admits no guests".into()).into())
            }
            session => Ok(session?.sender().open_room(group)),
        }
    }

    pub(crate) fn new(id: ConversationId, connect: Box<Connect>) -> Room {
        let watcher = Watcher {
            position: Position::default(),
            reader: None,
            watch_at: Some(Instant::now()),
            backoff: Backoff::new(Duration::from_millis(100), Duration::from_secs(5)),
            ended: None,
        };
        Room { id, connect, clock: Default::default(), watcher: watcher.into() }
    }

    /// The group's id.
    pub fn id(&self) -> ConversationId {
        self.id
    }

    /// The clock for generating message ids. It follows the server's once the room has had a connection.
    pub fn clock(&self) -> MessageClock {
        *self.clock.lock()
    }

    /// Returns the newest records, and from then on the next ones. It waits while there is no connection, and can be
    /// cancelled without losing a batch.
    ///
    /// An error says why the watch has ended, and is returned by every later call too: `no_such_conversation` if the
    /// room is not open to this watcher, `banned`, `not_allowed` if the server has no rooms, or the end of the session.
    pub async fn next(&self) -> Result<RoomBatch, Error> {
        let mut watcher = self.watcher.lock().await;
        loop {
            if let Some(error) = &watcher.ended {
                return Err(error.clone());
            }
            if let Some(time) = watcher.watch_at {
                self.watch_again(&mut watcher, time).await;
            } else if let Some(batch) = watcher.read().await {
                return Ok(batch);
            }
        }
    }

    /// Posts a text. See [`Room::post`].
    pub async fn post_text(&self, text: &str) -> Result<Stored, Error> {
        self.wait_for_connection().await?;
        self.post(Outgoing::text(self.id, text, self.clock()), SeqId(0)).await
    }

    /// Posts a message, and waits until it is stored. It is a reply to the message `root`, unless that is 0.
    ///
    /// The message is sent again after a reconnect, and stored once. It is not queued on disk, and gives the session no
    /// conversation. It arrives in a batch like anybody's.
    pub async fn post(&self, message: Outgoing, root: SeqId) -> Result<Stored, Error> {
        if message.conversation != self.id {
            return Err(Refusal::local(Code::BadField, "the message is for another conversation".into()).into());
        }
        let (sender, _) = self.wait_for_connection().await?;
        Ok(sender.post_to_room(message, root).await?.settled().await??)
    }

    async fn watch_again(&self, watcher: &mut Watcher, time: Instant) {
        sleep_until(time).await;
        match self.wait_for_connection().await {
            Ok((_, connection)) => {
                let after = watcher.position.resume_in(connection.history_id());
                (watcher.reader, watcher.watch_at) = (Some(connection.watch(self.id, after)), None);
            }
            Err(error) => watcher.end(error),
        }
    }

    async fn wait_for_connection(&self) -> Result<(SessionSender, Connection), Error> {
        let (sender, connection) = (self.connect)().await?;
        connection.require_rooms()?;
        *self.clock.lock() = sender.clock();
        Ok((sender, connection))
    }
}

impl Watcher {
    /// Handles the next frame, and returns its batch if it has one.
    async fn read(&mut self) -> Option<RoomBatch> {
        let frame = match &mut self.reader {
            Some(reader) => reader.next().await,
            None => None,
        };
        match frame.map_or(Ok(Progress::Gap), |frame| self.position.advance(frame)) {
            Ok(Progress::Batch(batch)) => {
                self.backoff.reset();
                return Some(*batch);
            }
            Ok(Progress::Unchanged) => self.backoff.reset(),
            Ok(Progress::Gap) => self.watch_at = Some(Instant::now()),
            Err(error) => self.handle_failure(error),
        }
        None
    }

    fn handle_failure(&mut self, error: Error) {
        // If the token is at fault, the session gets another or ends.
        let is_of_token = matches!(error.code(), Some(Code::Unauthenticated | Code::SessionOver));
        match &error {
            Error::Refused(refusal) if is_of_token || is_retryable(&error) => {
                self.watch_at = Some(Instant::now() + self.backoff.next(rand::random()).max(refusal.retry_after));
            }
            _ => self.end(error),
        }
    }

    fn end(&mut self, error: Error) {
        (self.reader, self.ended) = (None, Some(error));
    }
}
