//! Wrappers that act when the body of a request or a response is dropped.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use futures::StreamExt;
use hyper::body::{Frame, SizeHint};
use skein_protocol::limits::HTTP_REQUEST_TIMEOUT;
use tokio::runtime::Handle;
use tokio::time::timeout;

/// A client that pauses for this long has stopped sending, and can read its response.
const DISCARD_PAUSE_MAX: Duration = Duration::from_secs(1);

type PolledFrame = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

/// Keeps `guard` until the last byte of a response has been written or discarded.
pub(super) fn hold_until_written(body: Body, guard: impl Send + Sync + 'static) -> Body {
    Body::new(Guarded(body, Arc::new(guard)))
}

/// Reads and discards what a handler leaves of a request. Many clients read no response until they have sent their whole
/// request, and would see a refusal as a reset connection.
pub(super) fn discard_if_unread(body: Body) -> Body {
    Body::new(Discarding(body))
}

struct Guarded<T>(T, Arc<dyn Send + Sync>);

impl AsRef<[u8]> for Guarded<Bytes> {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl HttpBody for Guarded<Body> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> PolledFrame {
        let polled = Pin::new(&mut self.0).poll_frame(cx);
        polled.map_ok(|frame| frame.map_data(|data| Bytes::from_owner(Guarded(data, self.1.clone()))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

struct Discarding(Body);

impl HttpBody for Discarding {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> PolledFrame {
        let frame = ready!(Pin::new(&mut self.0).poll_frame(cx));
        if !matches!(frame, Some(Ok(_))) {
            self.0 = Body::empty();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl Drop for Discarding {
    fn drop(&mut self) {
        if !self.0.is_end_stream()
            && let Ok(runtime) = Handle::try_current()
        {
            let mut rest = std::mem::take(&mut self.0).into_data_stream();
            let discard = async move { while let Ok(Some(Ok(_))) = timeout(DISCARD_PAUSE_MAX, rest.next()).await {} };
            runtime.spawn(async { timeout(HTTP_REQUEST_TIMEOUT, discard).await });
        }
    }
}
