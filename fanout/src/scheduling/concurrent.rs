//! Runs work on many shards at once, so that the round trips to remote shards overlap.

use futures::StreamExt;
use futures::stream::FuturesOrdered;

/// Maximum number of futures that one request runs at a time. It bounds the calls that the request has in flight.
const CONCURRENT_MAX: usize = 64;

/// Runs all futures to completion, a bounded number at a time, and returns their outputs in order.
pub(crate) async fn run_concurrently<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let (mut running, mut outputs) = (FuturesOrdered::new(), Vec::with_capacity(futures.len()));
    for future in futures {
        if running.len() == CONCURRENT_MAX {
            outputs.extend(running.next().await);
        }
        running.push_back(future);
    }
    while let Some(output) = running.next().await {
        outputs.push(output);
    }
    outputs
}

/// Like [`run_concurrently`], but returns the first error in order. The other futures still run to completion.
pub(crate) async fn try_concurrently<T, E, F>(futures: Vec<F>) -> Result<Vec<T>, E>
where
    F: Future<Output = Result<T, E>>,
{
    run_concurrently(futures).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_bounded_number_of_futures_run_at_once_and_their_outputs_keep_their_order() {
        let (running, most) = (&Cell::new(0), &Cell::new(0));
        let work = |number: usize| async move {
            running.set(running.get() + 1);
            most.set(most.get().max(running.get()));
            for _ in 0..2 + number % 3 {
                tokio::task::yield_now().await;
            }
            running.set(running.get() - 1);
            number
        };
        let outputs = run_concurrently((0..200).map(work).collect()).await;
        assert!(outputs.into_iter().eq(0..200));
        assert_eq!(most.get(), CONCURRENT_MAX);
    }
}
