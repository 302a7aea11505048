//! The queue of messages waiting for the pre-send hook, and the batched requests that drain it.
//!
//! Invariants: the queue, the number of requests in flight and the size of each request are bounded. If messages cannot
//! be queued or get no response, their result channel is dropped, so that no caller keeps waiting.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Decision, Judge, Submission};

/// Maximum number of concurrent requests to the pre-send hook. While fewer are in flight, a message is sent to the hook
/// immediately.
pub const REQUESTS_MAX: usize = 8;
/// A request to the pre-send hook holds at most this many messages, and is also full at `BATCH_BYTES_MAX` bytes. A
/// client frame has the same two limits.
const BATCH_MESSAGES_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 64 << 10;
/// Maximum number of messages that may wait for the pre-send hook. The limit is reached only if the hook is not
/// responding.
pub(super) const QUEUED_MESSAGES_MAX: usize = 4096;

type VerdictSender = oneshot::Sender<Vec<Decision>>;

/// The messages of one client request, waiting in the queue.
struct QueuedRequest {
    questions: Vec<Submission>,
    answer: VerdictSender,
}

/// The messages of one hook request, and for each waiting caller the reply channel and the number of verdicts it
/// expects.
#[derive(Default)]
struct HookBatch {
    questions: Vec<Submission>,
    answers: Vec<(usize, VerdictSender)>,
}

#[derive(Default)]
struct HookRequestQueue {
    waiting: VecDeque<QueuedRequest>,
    /// Total number of messages in `waiting`.
    messages: usize,
    /// Number of requests to the pre-send hook that are in flight.
    requests: usize,
}

/// The queue of messages that are waiting to be checked by one pre-send hook.
pub(super) struct HookQueue {
    judge: Arc<dyn Judge>,
    queue: Mutex<HookRequestQueue>,
}

impl HookQueue {
    pub fn new(judge: Arc<dyn Judge>) -> HookQueue {
        HookQueue { judge, queue: Mutex::default() }
    }

    /// Queues messages to be checked by the pre-send hook. The hook's verdicts on them are returned together.
    pub fn join(self: &Arc<Self>, questions: Vec<Submission>) -> oneshot::Receiver<Vec<Decision>> {
        let (answer, answered) = oneshot::channel();
        let mut queue = self.queue.lock();
        if queue.messages + questions.len() > QUEUED_MESSAGES_MAX {
            return answered;
        }
        queue.messages += questions.len();
        queue.waiting.push_back(QueuedRequest { questions, answer });
        if queue.requests < REQUESTS_MAX {
            queue.requests += 1;
            tokio::spawn(Arc::clone(self).run_requests());
        }
        answered
    }

    /// Sends the queued messages to the pre-send hook, one HTTP request after another, until the queue is empty.
    async fn run_requests(self: Arc<Self>) {
        while let Some(HookBatch { questions, answers }) = self.take_next_batch() {
            let began = Instant::now();
            let verdicts = self.judge.decide(&questions).await;
            metrics::histogram!("skein_before_send_seconds").record(began.elapsed().as_secs_f64());
            // If the hook returned the wrong number of verdicts, they cannot be matched to the messages.
            if verdicts.len() != questions.len() {
                continue;
            }
            let mut verdicts = verdicts.into_iter();
            for (messages, answer) in answers {
                // Ignore a failure to send the verdicts: the caller may have timed out.
                let _ = answer.send(verdicts.by_ref().take(messages).collect());
            }
        }
    }

    /// Removes the next batch of messages from the queue. If the queue is empty, decrements the count of requests in
    /// flight and returns `None`.
    fn take_next_batch(&self) -> Option<HookBatch> {
        let (mut together, mut bytes) = (HookBatch::default(), 0);
        let mut queue = self.queue.lock();
        while together.questions.len() < BATCH_MESSAGES_MAX && bytes < BATCH_BYTES_MAX {
            let Some(QueuedRequest { questions, answer }) = queue.waiting.pop_front() else { break };
            queue.messages -= questions.len();
            if answer.is_closed() {
                continue;
            }
            bytes += questions.iter().map(|submission| submission.question.message.body.len()).sum::<usize>();
            together.answers.push((questions.len(), answer));
            together.questions.extend(questions);
        }
        if together.questions.is_empty() {
            queue.requests -= 1;
            return None;
        }
        Some(together)
    }
}
