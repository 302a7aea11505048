//! The observer of one conversation's messages.

use std::sync::Arc;

use parking_lot::Mutex;
use skein_client::ConversationId;

use super::Feed;
use crate::convert::parse_seq;
use crate::device::Device;
use crate::error::SkeinError;
use crate::records::TimelineSnapshot;
use crate::view::{View, Window};

/// Maximum number of requests in one call of `load_older`. A page can have only edits and reactions.
const HISTORY_PAGES_MAX: usize = 10;

/// Follows a conversation. It begins with the newest page of messages, and shows up to 500 once it has been moved.
#[derive(uniffi::Object)]
pub struct TimelineObserver {
    feed: Feed<TimelineSnapshot>,
    window: Arc<Mutex<Window>>,
}

#[uniffi::export]
impl TimelineObserver {
    /// Returns the timeline at once, and from then on when it has changed. Returns null after `cancel` or a shutdown.
    pub async fn next(&self) -> Result<Option<TimelineSnapshot>, SkeinError> {
        self.feed.next().await
    }

    /// Adds a page of older messages, from the store or else from the server.
    pub async fn load_older(&self) -> Result<(), SkeinError> {
        let window = *self.window.lock();
        if let Some(older) = self.feed.while_open(find_older(self.feed.device(), window)).await? {
            self.show(older);
        }
        Ok(())
    }

    /// Moves on by a page, if the timeline has `hasNewer` set.
    pub async fn load_newer(&self) -> Result<(), SkeinError> {
        self.move_window(|view, window| Ok(window.newer(view.store)?)).await
    }

    /// Moves to a stored message, such as a search result or the first unread one.
    pub async fn show_around(&self, seq: i64) -> Result<(), SkeinError> {
        let seq = parse_seq(seq)?;
        self.move_window(move |view, window| Ok(window.around(view.store, seq)?)).await
    }

    /// Returns to the newest page, and follows it as messages arrive.
    pub fn show_newest(&self) {
        let window = *self.window.lock();
        self.show(Window::newest(window.conversation, window.page_size));
    }

    /// Ends the observation.
    pub fn cancel(&self) {
        self.feed.cancel();
    }
}

impl TimelineObserver {
    pub(crate) fn open(device: &Arc<Device>, conversation: ConversationId, page_size: u32) -> TimelineObserver {
        let window = Arc::new(Mutex::new(Window::newest(conversation, page_size)));
        let shared = window.clone();
        let feed = Feed::new(device, Some(device.focus_on_conversation(conversation)), move |view| {
            let window = *shared.lock();
            view.timeline(window)
        });
        TimelineObserver { feed, window }
    }

    async fn move_window(
        &self,
        find: impl FnOnce(&View<'_>, Window) -> Result<Window, SkeinError> + Send + 'static,
    ) -> Result<(), SkeinError> {
        let (device, window) = (self.feed.device(), *self.window.lock());
        let moved = device.read(move |view| find(view, window)).await?;
        self.show(moved);
        Ok(())
    }

    fn show(&self, window: Window) {
        *self.window.lock() = window;
        self.feed.refresh();
    }
}

/// Returns the window with a page of older messages, or without if there are none.
async fn find_older(device: Arc<Device>, window: Window) -> Result<Window, SkeinError> {
    let window = device.read(move |view| Ok(window.anchored(view.store)?)).await?;
    for _ in 0..HISTORY_PAGES_MAX {
        let read = device.read(move |view| Ok((window.older(view.store)?, view.store.has_older(window.conversation)?)));
        let (older, has_server_more) = read.await?;
        if older.is_some() || !has_server_more {
            return Ok(older.unwrap_or(window));
        }
        let client = device.connected_client().await?;
        client.load_older(window.conversation, window.page_size).await?;
    }
    Ok(window)
}
