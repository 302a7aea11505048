//! Reading threads. A reply is sent like any message.

use skein_client::{HistoryQuery, SeqId};

use super::SkeinClient;
use crate::convert::{parse_count, parse_limit, parse_position, parse_seq};
use crate::error::SkeinError;
use crate::observe::TimelineObserver;
use crate::records::MessageThreadPage;
use crate::view::Window;

#[uniffi::export]
impl SkeinClient {
    /// Like `observeTimeline`, for the message `root` and its replies, including the queued ones. If the root is older
    /// than the stored history, `loadOlder` extends that by up to 2,000 records a call, and `readThread` is quicker.
    #[uniffi::method(default(page_size = 50))]
    pub fn observe_thread(
        &self,
        conversation: String,
        root: i64,
        page_size: i32,
    ) -> Result<TimelineObserver, SkeinError> {
        let (conversation, root) = parse_position(&conversation, root)?;
        let page_size = parse_count("pageSize", page_size, 1..=Window::PAGE_SIZE_MAX)?;
        Ok(TimelineObserver::open(&self.device, Window::newest(conversation, page_size).in_thread(root)))
    }

    /// Asks the server for the newest replies to the message `root`, or those before `beforeSeq`. They are not stored.
    #[uniffi::method(default(before_seq = None, limit = 50))]
    pub async fn read_thread(
        &self,
        conversation: String,
        root: i64,
        before_seq: Option<i64>,
        limit: i32,
    ) -> Result<MessageThreadPage, SkeinError> {
        let ((conversation, root), limit) = (parse_position(&conversation, root)?, parse_limit(limit)?);
        // No reply has the seq 1, whereas 0 would select the newest.
        let from = before_seq.map(parse_seq).transpose()?.map_or(0, |before| (before.0 - 1).max(1));
        let query = HistoryQuery { conversation, from: SeqId(from), to: SeqId(0), limit, newest_first: true };
        let read = self.device.run(move |device| async move {
            let page = device.connected_client().await?.read_thread(root, query).await?;
            device.read(move |view| view.thread_page((conversation, root), page)).await
        });
        read.await
    }
}
