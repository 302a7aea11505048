//! How a connection to another node is begun.
//!
//! What always holds: a network that is whole again is noticed within [`AGAIN`], where TCP by itself asks once a second; one that is only slow
//! is waited for.

use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, select_all};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::codegen::Service;
use tonic::codegen::http::Uri;

use super::CONNECT_LIMIT;
use super::gathering::Gathering;
use crate::runtime;

/// Without an answer for so long another try begins beside those before: once a beat.
const AGAIN: Duration = Duration::from_millis(200);
const TRIES: u32 = (CONNECT_LIMIT.as_millis() / AGAIN.as_millis()) as u32;

/// Makes sockets to an address, `host:port`.
pub(super) struct Dialer(pub(super) String);

impl Service<Uri> for Dialer {
    type Response = TokioIo<Gathering>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let address = self.0.clone();
        first_answered(move |_| TcpStream::connect(address.clone()))
            .map(|socket| Gathering::over(socket?).map(TokioIo::new))
            .boxed()
    }
}

/// What the first try comes to that comes to anything; a refusal is an answer too.
fn first_answered<F: Future>(attempt: impl FnMut(u32) -> F) -> impl Future<Output = F::Output> {
    let in_turn = |(attempt, turn): (F, u32)| {
        Box::pin(async move {
            runtime::sleep(AGAIN * turn).await;
            attempt.await
        })
    };
    select_all((0..TRIES).map(attempt).zip(0..).map(in_turn)).map(|(answer, ..)| answer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::Simulation;

    /// Which try is answered first, if each takes so long, and those before `heard` are lost.
    fn answered(heard: u32, takes: Duration) -> u32 {
        let attempt = |turn: u32| async move {
            match turn < heard {
                true => std::future::pending().await,
                false => runtime::sleep(takes).await,
            }
            turn
        };
        Simulation::new(1).run(async { first_answered(attempt).await })
    }

    #[test]
    fn a_try_that_is_lost_is_followed_by_another_and_a_slow_one_is_not_given_up() {
        assert_eq!(answered(3, Duration::ZERO), 3);
        assert_eq!(answered(0, AGAIN * 3), 0);
    }
}
