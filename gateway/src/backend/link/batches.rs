//! Batching of stream items that are ready at the same time.

use std::task::Poll;

use futures::{Stream, StreamExt, stream};
use prost::Message;

use super::BATCH_BYTES;

/// Groups the items that are available now into batches, and never waits for more. A batch exceeds [`BATCH_BYTES`] by
/// at most one item.
pub(super) fn batch_ready_messages<T: Message>(
    items: impl Stream<Item = T> + Send + 'static,
) -> impl Stream<Item = Vec<T>> + Send {
    let mut items = Box::pin(items.fuse());
    stream::poll_fn(move |cx| {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES {
            match items.poll_next_unpin(cx) {
                Poll::Ready(Some(item)) => {
                    bytes += item.encoded_len();
                    batch.push(item);
                }
                Poll::Ready(None) if batch.is_empty() => return Poll::Ready(None),
                _ => break,
            }
        }
        if batch.is_empty() { Poll::Pending } else { Poll::Ready(Some(batch)) }
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[tokio::test]
    async fn ready_items_are_batched_up_to_the_byte_limit() {
        let items = stream::iter(0..10).map(|_| Bytes::from(vec![0; BATCH_BYTES / 4]));
        let sizes: Vec<usize> = batch_ready_messages(items).map(|batch| batch.len()).collect().await;
        assert_eq!(sizes, [4, 4, 2]);
    }

    #[tokio::test]
    async fn a_single_item_does_not_wait_for_a_batch() {
        let (items, received) = tokio::sync::mpsc::unbounded_channel::<Bytes>();
        let received = stream::unfold(received, async |mut items| Some((items.recv().await?, items)));
        let mut batches = Box::pin(batch_ready_messages(received));
        for n in 1..4 {
            (0..n).for_each(|_| items.send(Bytes::new()).unwrap());
            assert_eq!(batches.next().await.unwrap().len(), n);
        }
        drop(items);
        assert!(batches.next().await.is_none());
    }
}
