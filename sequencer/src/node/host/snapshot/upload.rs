//! Sends the files of a backup from this node straight to an object store, in parts. The caller signs a URL for each part,
//! so no node needs the store's credentials.
//!
//! Invariants:
//!
//! - No part of a segment is sent before the whole file has been verified. A node verifies one file at a time.
//! - A node holds at most [`PARTS_IN_FLIGHT_MAX`] parts in memory.
//! - A request that would wait for long is answered with `None`, and the caller repeats it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use logstore::SegmentSet;
use logstore::segment::Segment;
use parking_lot::Mutex;
use skein_model::{Code, RequestError};
use tokio::sync::Semaphore;

use super::local;
use crate::runtime;

const PART_BYTES_MAX: u32 = 8 << 20;
const PARTS_IN_FLIGHT_MAX: usize = 2;
/// How long a request waits for a verification, and then for its turn.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Sends bytes to a URL, and returns their entity tag.
pub(super) type PutPart = dyn Fn(String, Bytes) -> BoxFuture<'static, Result<String, RequestError>> + Send + Sync;
/// The entity tag of a stored part, or `None` if the request must be repeated.
pub(super) type Uploaded = Result<Option<String>, RequestError>;
type Verdict = Shared<BoxFuture<'static, Result<(), RequestError>>>;

/// A part of a file, and the signed URL to which it is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct UploadPart {
    pub offset: u64,
    pub bytes: u32,
    pub url: String,
}

/// The uploads of one node.
pub(super) struct Uploader {
    pub(super) put: OnceLock<Box<PutPart>>,
    parts: Semaphore,
    verifying: Arc<Semaphore>,
}

/// The latest verification among one shard's segments in a snapshot, with the segment's position.
#[derive(Default)]
pub(super) struct Verification(Mutex<Option<(usize, Verdict)>>);

impl Default for Uploader {
    fn default() -> Uploader {
        Uploader {
            put: OnceLock::new(),
            parts: Semaphore::new(PARTS_IN_FLIGHT_MAX),
            verifying: Arc::new(Semaphore::new(1)),
        }
    }
}

impl Uploader {
    pub(super) async fn upload_segment(
        &self,
        set: &SegmentSet,
        verification: &Verification,
        position: usize,
        part: &UploadPart,
    ) -> Uploaded {
        let verdict = self.verdict(verification, position, local::segment_at(set, position)?);
        let Some(verdict) = verdict else {
            runtime::within(WAIT_MAX, self.verifying.acquire()).await;
            return Ok(None);
        };
        let Some(verdict) = runtime::within(WAIT_MAX, verdict).await else { return Ok(None) };
        verdict?;
        self.upload(part, async { Ok(local::read_segment(set, position, part.offset, part.bytes as usize).await?) })
            .await
    }

    /// Sends a part, whose bytes `read` supplies.
    pub(super) async fn upload(
        &self,
        part: &UploadPart,
        read: impl Future<Output = Result<Bytes, RequestError>>,
    ) -> Uploaded {
        let put = self.put.get().ok_or_else(|| RequestError::new(Code::Unavailable, "the node is starting"))?;
        if part.bytes > PART_BYTES_MAX {
            return Err(RequestError::new(Code::BadField, format!("a part has at most {PART_BYTES_MAX} bytes")));
        }
        let Some(_turn) = runtime::within(WAIT_MAX, self.parts.acquire()).await else { return Ok(None) };
        let bytes = read.await?;
        if bytes.len() != part.bytes as usize {
            return Err(RequestError::new(Code::BadField, "the part ends beyond its file"));
        }
        put(part.url.clone(), bytes).await.map(Some)
    }

    /// Returns the verification of a segment, and starts it if need be. `None` while another file is being verified.
    fn verdict(&self, verification: &Verification, position: usize, segment: Arc<Segment>) -> Option<Verdict> {
        let mut latest = verification.0.lock();
        if let Some((_, verdict)) = latest.as_ref().filter(|(verified, _)| *verified == position) {
            return Some(verdict.clone());
        }
        let turn = self.verifying.clone().try_acquire_owned().ok()?;
        let shard = segment.info().span.shard;
        let verify = move || {
            let _turn = turn;
            Ok(segment.verify().map_err(|damage| RequestError::new(Code::Damaged, damage.to_string())))
        };
        let verdict = async move { runtime::run_blocking(shard, verify).await? }.boxed().shared();
        Some(latest.insert((position, verdict)).1.clone())
    }
}
