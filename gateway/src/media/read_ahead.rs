//! Reads a download's chunks in order, several at a time if each takes long, so that a store's delay does not limit the rate.
//!
//! Invariants:
//!
//! - A download holds one chunk of its own, and further ones only from a budget that the process shares. When that is
//!   used up, downloads go on with one chunk at a time.
//! - A verified download returns its last chunk only if the whole content is intact.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fanout::RequestError;
use ring::digest::{Context, SHA256};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::call::{Action, CHUNK_BYTES, FileCall, FileResult, SignedFiles, no_such_media, unavailable};

/// The chunks that one download may have requested: 40 MB/s from a store that takes 100 ms to answer.
const WINDOW_MAX: usize = 16;
/// The chunks that all downloads together may read ahead, which is 32 MiB.
const BUDGET_CHUNKS: usize = 128;
/// The window doubles whenever a chunk is awaited for this long, which one from a local disk is not.
const SLOW_READ: Duration = Duration::from_millis(5);
/// It halves after a read that took this long. The link is then full, and more reads at once would time out.
const CONGESTED_READ: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct ReadAheadBudget(Arc<Semaphore>);

impl Default for ReadAheadBudget {
    fn default() -> ReadAheadBudget {
        ReadAheadBudget(Arc::new(Semaphore::new(BUDGET_CHUNKS)))
    }
}

pub(crate) struct ReadAhead {
    files: Arc<dyn SignedFiles>,
    url: String,
    /// The bytes that have not been requested yet.
    rest: Range<u64>,
    window: usize,
    /// A client that asks for the next chunk later than this is slower than one read at a time.
    client_due: Option<Instant>,
    pending: VecDeque<PendingChunk>,
    budget: ReadAheadBudget,
    /// The digest of the chunks so far, and the one that the whole file must have, in hexadecimal.
    digests: Option<(Context, String)>,
}

struct PendingChunk {
    length: u64,
    /// A task of its own, so that it does not time out while the client is slow.
    read: AbortOnDropHandle<(FileResult, Duration)>,
    _budget: Option<OwnedSemaphorePermit>,
}

impl ReadAhead {
    /// Reads `part` of the file at the signed `url`.
    pub(crate) fn new(
        files: Arc<dyn SignedFiles>,
        url: String,
        part: Range<u64>,
        budget: ReadAheadBudget,
    ) -> ReadAhead {
        let pending = VecDeque::new();
        ReadAhead { files, url, rest: part, window: 1, client_due: None, pending, budget, digests: None }
    }

    /// Verifies the content, which must be the whole file, if its SHA-256 is given.
    pub(crate) fn verifying(self, digest: Option<String>) -> ReadAhead {
        ReadAhead { digests: digest.map(|digest| (Context::new(&SHA256), digest)), ..self }
    }

    /// Returns the next chunk, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, RequestError> {
        // A client that is slower than the store must not hold the budget.
        if self.client_due.is_some_and(|due| Instant::now() > due) {
            self.window = self.window.div_ceil(2);
        }
        self.fill_window();
        let (Some(chunk), began) = (self.pending.pop_front(), Instant::now()) else { return Ok(None) };
        let (reply, took) = chunk.read.await.map_err(|_| unavailable("the server is stopping"))?;
        if took >= CONGESTED_READ {
            self.window = self.window.div_ceil(2);
        } else if began.elapsed() >= SLOW_READ {
            self.window = WINDOW_MAX.min(2 * self.window);
        }
        self.client_due = Some(Instant::now() + took.max(SLOW_READ));
        let bytes = reply?.bytes;
        if bytes.len() as u64 != chunk.length {
            return Err(no_such_media());
        }
        if self.ends_corrupt_file(&bytes) {
            // The client's next attempt then finds the file repaired.
            self.files.call_signed(FileCall::signed(Action::Repair, &self.url), None).await?;
            return Err(unavailable("the file was corrupt; download it again"));
        }
        Ok(Some(bytes))
    }

    /// Adds a chunk to the digest. Returns whether it is the last one, and the digest is wrong.
    fn ends_corrupt_file(&mut self, chunk: &[u8]) -> bool {
        let Some((seen, expected)) = &mut self.digests else { return false };
        seen.update(chunk);
        let is_last = self.rest.is_empty() && self.pending.is_empty();
        is_last && base16ct::lower::encode_string(seen.clone().finish().as_ref()) != *expected
    }

    fn fill_window(&mut self) {
        while self.pending.len() < self.window && !self.rest.is_empty() {
            let budget = (!self.pending.is_empty()).then(|| self.budget.0.clone().try_acquire_owned());
            let Ok(_budget) = budget.transpose() else { return };
            let (offset, length) = (self.rest.start, (self.rest.end - self.rest.start).min(CHUNK_BYTES as u64));
            let (files, call) =
                (self.files.clone(), FileCall { offset, length, ..FileCall::signed(Action::Read, &self.url) });
            let read = AbortOnDropHandle::new(tokio::spawn(async move {
                let began = Instant::now();
                (files.call_signed(call, None).await, began.elapsed())
            }));
            self.pending.push_back(PendingChunk { length, read, _budget });
            self.rest.start += length;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::BoxFuture;

    use super::*;
    use crate::media::call::{Chunks, FileReply};

    const DELAY: Duration = Duration::from_millis(100);
    const CHUNK: u64 = CHUNK_BYTES as u64;

    /// Every byte of its file is the number of its chunk.
    struct SlowStore;

    impl SignedFiles for SlowStore {
        fn call_signed(&self, call: FileCall, _: Option<Chunks>) -> BoxFuture<'_, FileResult> {
            let bytes = vec![(call.offset / CHUNK) as u8; call.length as usize];
            tokio::time::sleep(DELAY).map(|()| Ok(FileReply::of_bytes(bytes.into()))).boxed()
        }
    }

    /// Downloads 64 chunks and one byte. Returns how many delays that took, on the paused clock.
    async fn delays_of_download(budget: &ReadAheadBudget) -> u32 {
        let (mut chunks, began) =
            (ReadAhead::new(Arc::new(SlowStore), String::new(), 0..64 * CHUNK + 1, budget.clone()), Instant::now());
        for number in 0..=64 {
            let chunk = chunks.next().await.unwrap().unwrap();
            assert_eq!((chunk[0], chunk.len()), (number, if number < 64 { CHUNK_BYTES } else { 1 }));
        }
        assert_eq!(chunks.next().await.unwrap(), None);
        began.elapsed().div_duration_f64(DELAY) as u32
    }

    #[tokio::test(start_paused = true)]
    async fn chunks_are_read_ahead_in_order_as_far_as_the_budget_allows() {
        let budget = ReadAheadBudget::default();
        assert!(delays_of_download(&budget).await <= 10);
        let _others = budget.0.try_acquire_many(BUDGET_CHUNKS as u32).unwrap();
        assert_eq!(delays_of_download(&budget).await, 65);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_slows_down_returns_the_budget() {
        let budget = ReadAheadBudget::default();
        let mut chunks = ReadAhead::new(Arc::new(SlowStore), String::new(), 0..200 * CHUNK, budget.clone());
        for number in 0..80 {
            chunks.next().await.unwrap();
            if number >= 40 {
                tokio::time::sleep(10 * DELAY).await;
            }
        }
        assert!(budget.0.available_permits() >= BUDGET_CHUNKS - 2);
    }
}
