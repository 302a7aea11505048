//! The observer of the conversation list.

use std::sync::Arc;

use parking_lot::Mutex;

use super::Feed;
use crate::device::Device;
use crate::error::SkeinError;
use crate::records::ConversationList;

/// Follows the top of the conversation list.
#[derive(uniffi::Object)]
pub struct ConversationListObserver {
    feed: Feed<ConversationList>,
    page_size: u32,
    limit: Arc<Mutex<u32>>,
}

#[uniffi::export]
impl ConversationListObserver {
    /// Returns the list at once, and from then on when it has changed. Returns null after `cancel` or a shutdown.
    pub async fn next(&self) -> Result<Option<ConversationList>, SkeinError> {
        self.feed.next().await
    }

    /// Adds a page of conversations to the list that `next` returns.
    pub fn load_more(&self) {
        let mut limit = self.limit.lock();
        *limit = limit.saturating_add(self.page_size);
        self.feed.refresh();
    }

    /// Ends the observation.
    pub fn cancel(&self) {
        self.feed.cancel();
    }
}

impl ConversationListObserver {
    pub(crate) fn open(device: &Arc<Device>, page_size: u32) -> ConversationListObserver {
        let limit = Arc::new(Mutex::new(page_size));
        let shared = limit.clone();
        let feed = Feed::new(device, None, move |view| {
            let limit = *shared.lock();
            view.conversations(limit)
        });
        ConversationListObserver { feed, page_size, limit }
    }
}
