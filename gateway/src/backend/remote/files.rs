//! Media transfers of a standalone gateway. It has neither files nor the URL key, so it passes every call to the core
//! node that it follows. A download goes on through the next core node if that one is lost.

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::{RECONNECT_DELAY, RETRY_TIME_LIMIT, RemoteCore};
use crate::backend::GatewayHandle;
use crate::media::{Chunks, FileCall, FileResult, SignedFiles, unavailable};

impl<G: GatewayHandle> RemoteCore<G> {
    async fn relay_file_call(&self, call: FileCall, mut content: Option<Chunks>) -> FileResult {
        let (deadline, can_repeat) = (Instant::now() + RETRY_TIME_LIMIT, content.is_none());
        loop {
            let node = self.wait_for_link(deadline).await.ok_or_else(|| unavailable("no core node answers"))?.node();
            let connect = async { self.routes.dial(node, Vec::new()).await.map(|(target, _)| target) };
            match self.files.call(node, connect, call.clone(), content.take()).await {
                Err(_) if can_repeat && Instant::now() < deadline => tokio::time::sleep(RECONNECT_DELAY).await,
                answered => return answered?,
            }
        }
    }
}

impl<G: GatewayHandle> SignedFiles for RemoteCore<G> {
    fn call_signed(&self, call: FileCall, content: Option<Chunks>) -> BoxFuture<'_, FileResult> {
        self.relay_file_call(call, content).boxed()
    }
}
