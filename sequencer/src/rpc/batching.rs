//! Batches responses that become ready together.
//!
//! Invariant: a batch waits only for responses that are about to be ready, so a slow response never delays the others.

use futures::{Stream, StreamExt, stream};

use crate::runtime;

/// Yields batches of up to `most` ready items, after letting all runnable tasks run. Each network message has a fixed
/// overhead, and the first ready response is usually one of many that were requested together.
pub(super) fn stream_ready_batches<T: Send>(
    answers: impl Stream<Item = T> + Send,
    most: usize,
) -> impl Stream<Item = Vec<T>> + Send {
    stream::unfold(Box::pin(answers.peekable()), move |mut answers| async move {
        answers.as_mut().peek().await?;
        runtime::yield_now().await;
        let ready = answers.as_mut().ready_chunks(most).next().await?;
        Some((ready, answers))
    })
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::super::client::receiver_stream;
    use super::*;

    #[tokio::test]
    async fn a_batch_includes_ready_responses_and_does_not_wait_for_pending_ones() {
        let (answers, receiver) = mpsc::channel(8);
        let mut messages = Box::pin(stream_ready_batches(receiver_stream(receiver), 8));
        let reading = tokio::spawn(async move { (messages.next().await, messages.next().await) });
        tokio::task::yield_now().await;
        answers.send(1).await.unwrap();
        let other = answers.clone();
        tokio::spawn(async move { other.send(2).await });
        for _ in 0..4 {
            tokio::task::yield_now().await;
        }
        answers.send(3).await.unwrap();
        assert_eq!(reading.await.unwrap(), (Some(vec![1, 2]), Some(vec![3])));
    }
}
