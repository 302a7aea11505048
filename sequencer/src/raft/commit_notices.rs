//! Commit notices: append requests that carry no entries, and only tell a follower the new commit index.
//!
//! The response to a notice would repeat the response before it, so the follower leaves it out. A lone entry then takes
//! three messages for each follower: the append, its acknowledgement and the notice.
//!
//! Invariants:
//!
//! - The first request of a stream is always answered, and so is every request that the follower rejects.
//! - The leader never makes up a response, because responses renew its lease. openraft considers a notice answered once
//!   a later request is.
//! - [`NoticeDetector`] and [`skip_repeated_acks`] agree on which requests get no response.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt, stream};

use crate::raft::transport::AppendRequestStream;
use crate::raft::types::{AppendEntriesRequest, RaftLogId, StreamAppendResult, TypeConfig};
use crate::runtime;

/// How long to delay a notice when a new entry is expected, because the request with that entry would carry the commit
/// index too.
const COMMIT_NOTICE_DELAY: Duration = Duration::from_millis(1);

/// Recognizes the requests of one append stream that the follower does not answer if it accepts them.
#[derive(Default)]
pub(crate) struct NoticeDetector {
    /// Where the previous request ended. `None` before the first request.
    previous_end: Option<Option<RaftLogId>>,
}

impl NoticeDetector {
    /// Whether `request`, the stream's next request, ends at the same entry as the request before it.
    pub(crate) fn is_notice(&mut self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let end = request.entries.last().map(|last| last.log_id).or(request.prev_log_id);
        self.previous_end.replace(end) == Some(end)
    }
}

/// Drops each acknowledgement that repeats the one before it. These are the responses to commit notices.
pub(crate) fn skip_repeated_acks<E: Send>(
    responses: impl Stream<Item = Result<StreamAppendResult<TypeConfig>, E>> + Send,
) -> impl Stream<Item = Result<StreamAppendResult<TypeConfig>, E>> + Send {
    let mut previous = None;
    responses.filter(move |response| match response {
        Ok(Ok(upto)) => ready(previous.replace(*upto) != Some(*upto)),
        _ => ready(true),
    })
}

/// Delays a request without entries briefly, and drops it if another request follows, because that one carries the
/// commit index too. The delay applies only while commands are queued, so the commit of a lone message is sent at once.
pub(super) fn coalesce_commit_notices(requests: AppendRequestStream, queued: Arc<AtomicUsize>) -> AppendRequestStream {
    let leaving = stream::unfold((requests.fuse(), queued), async |(mut requests, queued)| {
        let request = requests.next().await?;
        if !request.entries.is_empty() || queued.load(Ordering::Relaxed) == 0 {
            return Some((request, (requests, queued)));
        }
        let next = runtime::within(COMMIT_NOTICE_DELAY, requests.next()).await.flatten();
        Some((next.unwrap_or(request), (requests, queued)))
    });
    leaving.boxed()
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;
    use crate::raft::tests::append_at;
    use crate::runtime::Simulation;

    /// Queues an append that only announces a commit and then, after the delay `after`, an append with an entry.
    /// Returns the number of entries in each append that is actually sent.
    fn sent_append_sizes(queued: usize, after: Duration) -> Vec<usize> {
        Simulation::new(1).run(async {
            let (sender, received) = mpsc::unbounded_channel();
            runtime::spawn(async move {
                sender.send(append_at(5, None)).unwrap();
                runtime::sleep(after).await;
                sender.send(append_at(5, Some(b""))).unwrap();
            });
            let requests = stream::unfold(received, async |mut received| Some((received.recv().await?, received)));
            let leaving = coalesce_commit_notices(requests.boxed(), Arc::new(AtomicUsize::new(queued)));
            leaving.map(|request| request.entries.len()).collect().await
        })
    }

    #[test]
    fn a_commit_notification_waits_for_an_imminent_entry() {
        assert_eq!(sent_append_sizes(1, COMMIT_NOTICE_DELAY / 2), [1]);
        assert_eq!(sent_append_sizes(0, COMMIT_NOTICE_DELAY / 2), [0, 1], "nobody knows of another entry");
        assert_eq!(sent_append_sizes(1, COMMIT_NOTICE_DELAY * 2), [0, 1], "it is late");
    }
}
