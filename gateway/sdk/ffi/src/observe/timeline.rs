//! The observer of one conversation's messages.

use std::sync::Arc;

use parking_lot::Mutex;

use super::Feed;
use crate::convert::parse_seq;
use crate::device::Device;
use crate::error::SkeinError;
use crate::records::TimelineSnapshot;
use crate::view::{View, Window};

/// Maximum number of requests in one call of `load_older`. A page can have only edits and reactions.
const HISTORY_PAGES_MAX: usize = 10;

/// Follows a conversation or a thread. It begins with the newest page of messages, and shows up to 500 once it has been
/// moved.
#[derive(uniffi::Object)]
pub struct TimelineObserver {
    feed: Feed<TimelineSnapshot>,
    position: Arc<Mutex<Position>>,
}

#[derive(Clone, Copy)]
struct Position {
    window: Window,
    /// Number of calls of `show_newest` and `show_around`. Each discards the moves that began before it.
    jumps: u64,
}

#[uniffi::export]
impl TimelineObserver {
    /// Returns the timeline at once, and from then on when it has changed. Returns null after `cancel` or a shutdown.
    pub async fn next(&self) -> Result<Option<TimelineSnapshot>, SkeinError> {
        self.feed.next().await
    }

    /// Adds a page of older messages, from the store or else from the server.
    pub async fn load_older(&self) -> Result<(), SkeinError> {
        let from = *self.position.lock();
        if let Some(older) = self.feed.while_open(find_older(self.feed.device(), from.window)).await? {
            self.finish_move(from, older);
        }
        Ok(())
    }

    /// Moves on by a page, if the timeline has `hasNewer` set.
    pub async fn load_newer(&self) -> Result<(), SkeinError> {
        let from = *self.position.lock();
        self.move_window(from, |view, window| Ok(window.newer(view.store)?)).await
    }

    /// Moves to a stored message, such as a search result or the first unread one.
    pub async fn show_around(&self, seq: i64) -> Result<(), SkeinError> {
        let seq = parse_seq(seq)?;
        self.move_window(self.begin_jump(), move |view, window| Ok(window.around(view.store, seq)?)).await
    }

    /// Returns to the newest page, and follows it as messages arrive.
    pub fn show_newest(&self) {
        let from = self.begin_jump();
        self.finish_move(from, from.window.at_end());
    }

    /// Ends the observation.
    pub fn cancel(&self) {
        self.feed.cancel();
    }
}

impl TimelineObserver {
    pub(crate) fn open(device: &Arc<Device>, window: Window) -> TimelineObserver {
        let position = Arc::new(Mutex::new(Position { window, jumps: 0 }));
        let shared = position.clone();
        let feed = Feed::new(device, Some(device.focus_on_conversation(window.conversation)), move |view| {
            let window = shared.lock().window;
            view.timeline(window)
        });
        TimelineObserver { feed, position }
    }

    fn begin_jump(&self) -> Position {
        let mut position = self.position.lock();
        position.jumps += 1;
        *position
    }

    async fn move_window(
        &self,
        from: Position,
        find: impl FnOnce(&View<'_>, Window) -> Result<Window, SkeinError> + Send + 'static,
    ) -> Result<(), SkeinError> {
        let moved = self.feed.device().read(move |view| find(view, from.window)).await?;
        self.finish_move(from, moved);
        Ok(())
    }

    fn finish_move(&self, from: Position, window: Window) {
        let mut position = self.position.lock();
        if position.jumps == from.jumps {
            position.window = window;
        }
        drop(position);
        self.feed.refresh();
    }
}

/// Returns the window with a page of older messages, or without if there are none.
async fn find_older(device: Arc<Device>, window: Window) -> Result<Window, SkeinError> {
    let window = device.read(move |view| Ok(window.anchored(view.store)?)).await?;
    for _ in 0..HISTORY_PAGES_MAX {
        let read = device.read(move |view| Ok((window.older(view.store)?, window.has_older_on_server(view.store)?)));
        let (older, has_server_more) = read.await?;
        if older.is_some() || !has_server_more {
            return Ok(older.unwrap_or(window));
        }
        let client = device.connected_client().await?;
        // A thread is only a part of the history, so it needs larger steps.
        let limit = if window.thread.is_some() { Window::PAGE_SIZE_MAX } else { window.page_size };
        client.load_older(window.conversation, limit).await?;
    }
    Ok(window)
}
