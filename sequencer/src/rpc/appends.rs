//! Flow control for the stream of appends to one replica.
//!
//! Invariants: an unresponsive replica ties up no more memory than the window of in-flight appends, however many
//! entries are waiting to be sent to it. If the replica stays silent for long, the stream fails even though the
//! connection is alive, and the sender retries.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use tokio::sync::Semaphore;
use tonic::Status;

use super::client::rpc_error_from_status;
use crate::raft::commit_notices::NoticeDetector;
use crate::raft::transport::{AppendRequestStream, AppendResponseStream, Replica, RpcError, unreachable};
use crate::rpc::codec::raft::{Append, AppendResult};
use crate::runtime;

/// Maximum appends in flight, of about 1 MiB each: enough to keep the link full, but few enough that a slow replica
/// ties up little memory.
pub(super) const APPENDS_IN_FLIGHT_MAX: usize = 4;
/// Timeout for a replica's response to an append. The actual wait can be up to twice this long. A working disk never
/// stalls for so long.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Limits the number of unacknowledged Raft append requests. When no task awaits their responses any more, this value
/// is dropped, and any remaining requests are then sent without the limit.
pub(super) struct InFlightWindow(Arc<Semaphore>);

impl InFlightWindow {
    pub(super) fn new() -> InFlightWindow {
        InFlightWindow(Arc::new(Semaphore::new(APPENDS_IN_FLIGHT_MAX)))
    }

    /// Yields each request only once the number of appends in flight is below the limit.
    pub(super) fn admit_all(&self, requests: AppendRequestStream) -> impl Stream<Item = Append> + Send + use<> {
        self.admit(requests, |_| true)
    }

    /// Like `admit_all`, for a peer that does not answer commit notices. These pass without taking room.
    pub(super) fn admit_except_notices(
        &self,
        requests: AppendRequestStream,
    ) -> impl Stream<Item = Append> + Send + use<> {
        let mut notices = NoticeDetector::default();
        self.admit(requests, move |request| !notices.is_notice(request))
    }

    fn admit<F: FnMut(&Append) -> bool + Send>(
        &self,
        requests: AppendRequestStream,
        mut gets_response: F,
    ) -> impl Stream<Item = Append> + Send + use<F> {
        let room = self.0.clone();
        requests.then(move |request| {
            let room = gets_response(&request).then(|| room.clone());
            async move {
                if let Some(room) = room
                    && let Ok(permit) = room.acquire_owned().await
                {
                    permit.forget();
                }
                request
            }
        })
    }

    /// Makes room for another request whenever the replica `to` responds. The returned stream ends after the first
    /// error.
    pub(super) fn track_responses(
        self,
        to: Replica,
        answers: impl Stream<Item = Result<AppendResult, Status>> + Send + 'static,
    ) -> AppendResponseStream {
        let waiting = AppendResponses { to, window: self, answers: answers.boxed() };
        let answered = stream::unfold(Some(waiting), async |waiting| {
            let mut waiting = waiting?;
            let answer = waiting.next().await?;
            let goes_on = answer.is_ok();
            Some((answer, goes_on.then_some(waiting)))
        });
        answered.boxed()
    }

    fn is_empty(&self) -> bool {
        self.0.available_permits() >= APPENDS_IN_FLIGHT_MAX
    }
}

impl Drop for InFlightWindow {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// The receiving side of a stream of Raft append requests: it yields the peer's responses.
struct AppendResponses {
    to: Replica,
    window: InFlightWindow,
    answers: BoxStream<'static, Result<AppendResult, Status>>,
}

impl AppendResponses {
    async fn next(&mut self) -> Option<Result<AppendResult, RpcError>> {
        let mut is_late = false;
        loop {
            match runtime::within(RESPONSE_TIMEOUT, self.answers.next()).await {
                Some(answer) => return answer.map(|answer| self.release_room(answer)),
                None if is_late => return Some(Err(unreachable(self.to, "no response to a Raft append request"))),
                // The wait timed out, but a request that is in flight may have been sent only just now. So fail only if
                // the next wait times out too.
                None => is_late = !self.window.is_empty(),
            }
        }
    }

    fn release_room(&self, answer: Result<AppendResult, Status>) -> Result<AppendResult, RpcError> {
        self.window.0.add_permits(1);
        answer.map_err(|status| rpc_error_from_status(self.to, &status))
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use logstore::id::{NodeId, ShardId};

    use super::*;
    use crate::raft::types::RaftVote;
    use crate::runtime::Simulation;

    const TARGET_REPLICA: Replica = Replica::on_node(NodeId(2), ShardId(1));

    /// An endless stream of requests, and a count of those consumed.
    fn counted_requests() -> (AppendRequestStream, Arc<AtomicUsize>) {
        let taken = Arc::new(AtomicUsize::new(0));
        let count = taken.clone();
        let request = move || {
            count.fetch_add(1, Ordering::Relaxed);
            let vote = RaftVote::new_committed(1, 1);
            Append { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None }
        };
        (stream::repeat_with(request).take(1_000).boxed(), taken)
    }

    /// A response that arrives after the given delay.
    fn delayed_response(seconds: u64) -> impl Stream<Item = Result<AppendResult, Status>> + Send {
        stream::once(async move {
            runtime::sleep(Duration::from_secs(seconds)).await;
            Ok(Ok(None))
        })
    }

    #[test]
    fn a_stalled_replica_holds_few_requests_until_it_times_out() {
        Simulation::new(1).run(async {
            let ((requests, taken), window) = (counted_requests(), InFlightWindow::new());
            // Simulates a connection that is alive and accepts every request.
            let connection = runtime::spawn(window.admit_all(requests).for_each(|_| ready(())));
            let mut answers = window.track_responses(TARGET_REPLICA, stream::pending());
            let answer = answers.next().await;
            assert_eq!(
                taken.load(Ordering::Relaxed),
                APPENDS_IN_FLIGHT_MAX + 1,
                "those on their way, and one that waits for room"
            );
            assert!(matches!(answer, Some(Err(_))) && answers.next().await.is_none());
            connection.done().await.expect("nothing waits for room any more");
        });
    }

    #[test]
    fn a_slow_or_idle_replica_does_not_time_out() {
        Simulation::new(1).run(async {
            let idle = InFlightWindow::new().track_responses(TARGET_REPLICA, delayed_response(100)).next().await;
            assert!(matches!(idle, Some(Ok(Ok(None)))), "nothing was on its way");
            let window = InFlightWindow::new();
            assert!(window.admit_all(counted_requests().0).boxed().next().await.is_some());
            let slow =
                window.track_responses(TARGET_REPLICA, delayed_response(RESPONSE_TIMEOUT.as_secs() + 1)).next().await;
            assert!(matches!(slow, Some(Ok(Ok(None)))));
        });
    }
}
