//! The task that gives the tracker its pushes and the time, and makes its requests.
//!
//! Invariant: requests go on while a push is opened. Sealing a signal holds the conversation's turn, which opening one needs.

use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, FuturesUnordered};
use tokio::time::sleep;

use super::Shared;
use super::known::Request;
use crate::{Call, CallId, CallPush, CallSignal, Connection, Error};

/// Runs until the session ends.
pub(super) async fn run(shared: Arc<Shared>) {
    let Err(error) = tokio::select! {
        ended = follow_connections(&shared) => ended,
        ended = expire_rings(&shared) => ended,
    };
    shared.ended.get_or_init(|| error);
    shared.changed.notify_waiters();
}

async fn follow_connections(shared: &Shared) -> Result<Infallible, Error> {
    loop {
        let (connection, _) = shared.wait_for_connection().await?;
        run_on_connection(shared, &connection).await;
    }
}

async fn run_on_connection(shared: &Shared, connection: &Connection) {
    let pushes = stream::unfold(connection.call_pushes(), |mut pushes| async move {
        Some((open(shared, pushes.next().await?).await, pushes))
    });
    let (mut pushes, mut in_flight) = (pin!(pushes), FuturesUnordered::new());
    shared.change(|tracker, _| tracker.connected(connection.history_id()));
    loop {
        let changed = shared.changed.notified();
        let due_ms = {
            let mut tracker = shared.tracker.lock();
            while let Some((id, request)) = tracker.take_request(shared.now_ms()) {
                in_flight.push(async move { (id, send(connection, shared, id, request).await) });
            }
            tracker.next_request_ms()
        };
        tokio::select! {
            push = pushes.next() => match push {
                Some(push) => shared.change(|tracker, now_ms| tracker.pushed(push, now_ms)),
                None => return,
            },
            Some((id, outcome)) = in_flight.next() => {
                shared.change(|tracker, now_ms| tracker.finish_request(id, &outcome, now_ms));
            }
            () = changed => {}
            () = sleep_until_due(shared, due_ms) => {}
        }
    }
}

/// Stops each ring on time, with or without a connection.
async fn expire_rings(shared: &Shared) -> Result<Infallible, Error> {
    loop {
        let changed = shared.changed.notified();
        let due_ms = shared.tracker.lock().next_ring_end_ms();
        tokio::select! {
            () = changed => {}
            () = sleep_until_due(shared, due_ms) => shared.change(|tracker, now_ms| tracker.expire_rings(now_ms)),
        }
    }
}

async fn send(connection: &Connection, shared: &Shared, id: CallId, request: Request) -> Result<Call, Error> {
    match request {
        Request::Get => connection.get_call(id, shared.endpoint).await,
        Request::Signal(signal) => connection.signal_call(seal(shared, signal).await?, shared.endpoint).await,
        Request::End => connection.end_call(id, shared.endpoint, false).await,
    }
}

async fn seal(shared: &Shared, mut signal: CallSignal) -> Result<CallSignal, Error> {
    if let Some(cipher) = shared.cipher.as_ref().filter(|_| signal.number != 0) {
        signal.data = cipher.seal(&signal).await?.unwrap_or(signal.data);
    }
    Ok(signal)
}

/// A signal that does not open counts as a keep-alive, so its sender repeats it.
async fn open(shared: &Shared, mut push: CallPush) -> CallPush {
    if let (Some(cipher), CallPush::Signal(signal @ CallSignal { number: 1.., .. })) = (&shared.cipher, &mut push) {
        match cipher.open(signal).await {
            Ok(Some(data)) => signal.data = data,
            Ok(None) => {}
            Err(_) => (signal.number, signal.data) = (0, String::new()),
        }
    }
    push
}

async fn sleep_until_due(shared: &Shared, due_ms: Option<u64>) {
    match due_ms {
        Some(due_ms) => sleep(Duration::from_millis(due_ms.saturating_sub(shared.now_ms()))).await,
        None => pending().await,
    }
}
