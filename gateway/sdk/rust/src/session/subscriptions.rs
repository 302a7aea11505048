//! Repeats on each connection what the server forgets with the last one: whether the device is in the background, its
//! interest, and the users whose presence it watches.
//!
//! Invariant: each of the three has at most one request in flight, so the server ends up with the newest value.

use std::convert::Infallible;
use std::time::Duration;

use skein_ids::UserId;
use skein_model::{Code, Presence};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::control::{Activity, SessionControl};
use super::driver::is_retryable;
use crate::{Connection, Error, Interest};

/// The server ends a watch after five minutes.
const WATCH_RENEWAL_INTERVAL: Duration = Duration::from_secs(240);
/// The default of the server's limit `watched_users`.
const USERS_PER_WATCH_MAX: usize = 500;
/// The delay before a request is repeated after a temporary refusal.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The state for keeping one connection's subscriptions equal to the session's settings.
pub(super) struct Subscriptions {
    pub(super) connection: Connection,
    pub(super) control: SessionControl,
    /// Takes the presence that the server returns for each watch.
    pub(super) presences: mpsc::Sender<Vec<Presence>>,
}

impl Subscriptions {
    /// Runs in a background task until the returned guard is dropped. `interest` is the one that `hello` has set.
    pub(super) fn spawn(self, interest: Interest) -> DropGuard {
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        tokio::spawn(async move { stop.run_until_cancelled(self.run(interest)).await });
        guard
    }

    async fn run(self, interest: Interest) {
        let ended: Result<Infallible, Error> = tokio::select! {
            ended = self.keep_background_state() => ended,
            ended = self.keep_interest(interest) => ended,
            ended = self.keep_watches() => ended,
        };
        let Err(lost) = ended;
        self.connection.close_with(lost);
    }

    async fn keep_background_state(&self) -> Result<Infallible, Error> {
        let mut is_in_background = false;
        loop {
            is_in_background =
                self.control.wait_for_other(&is_in_background, |now| now.activity != Activity::Foreground).await;
            while pause_for_retry(self.connection.set_presence(is_in_background).await).await? {}
        }
    }

    /// A refused interest does no harm: the session then receives more than it needs, or reads what it lacks.
    async fn keep_interest(&self, mut interest: Interest) -> Result<Infallible, Error> {
        loop {
            interest = self.control.wait_for_other(&interest, |now| now.interest.clone()).await;
            while pause_for_retry(self.connection.set_interest(&interest).await).await? {}
        }
    }

    async fn keep_watches(&self) -> Result<Infallible, Error> {
        let mut calls = 0;
        loop {
            let called = timeout(WATCH_RENEWAL_INTERVAL, self.control.wait_for_other(&calls, |now| now.watch_calls));
            let called = called.await;
            calls = called.unwrap_or(calls);
            let users = self.control.read(|now| now.watched.clone());
            self.watch(&users).await?;
        }
    }

    /// The server refuses a whole request for one user who may not be watched, so a refused batch is split in two.
    async fn watch(&self, users: &[UserId]) -> Result<(), Error> {
        let mut batches: Vec<&[UserId]> = users.chunks(USERS_PER_WATCH_MAX).collect();
        while let Some(batch) = batches.pop() {
            match self.connection.watch_presence(batch).await {
                Ok(presences) => {
                    // A send error only means that the session is done with this connection.
                    let _ = self.presences.send(presences).await;
                }
                Err(error) if batch.len() > 1 && matches!(error.code(), Some(Code::NotAllowed | Code::TooMany)) => {
                    batches.extend(batch.chunks(batch.len().div_ceil(2)));
                }
                Err(error) => {
                    if pause_for_retry(Err(error)).await? {
                        batches.push(batch);
                    }
                }
            }
        }
        Ok(())
    }
}

/// Returns whether a request must be repeated, and waits first if so. Fails if the connection is lost.
async fn pause_for_retry(answer: Result<(), Error>) -> Result<bool, Error> {
    match answer {
        Err(error) if error.is_connection_lost() => Err(error),
        Err(error) if is_retryable(&error) => {
            sleep(RETRY_DELAY).await;
            Ok(true)
        }
        _ => Ok(false),
    }
}
