//! Makes a session's connections, and waits between them.
//!
//! Invariants:
//!
//! - The reconnect delay starts over after every connection that completes `hello`, and whenever the application wakes
//!   the session.
//! - A suspended session connects only to deliver unacknowledged messages, and only within its grace period.

use std::time::Duration;

use skein_model::Code;
use skein_protocol::capability;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Driver, EstablishedConnection, is_retryable, take_group};
use crate::session::control::Settings;
use crate::session::renewal::TokenRenewer;
use crate::session::subscriptions::Subscriptions;
use crate::session::{CurrentConnection, ask_for_token};
use crate::{Backlog, Backoff, Connection, Error, Event, Greeting, Interest};

/// The end of a connection, or a failed attempt to make one.
pub(super) struct Failure {
    pub(super) error: Error,
    /// The least time to wait before the next attempt. `None` skips the reconnect delay too.
    pub(super) delay_min: Option<Duration>,
}

impl Driver {
    /// Makes one attempt to connect, with a second token if the server rejects the first.
    pub(in crate::session) async fn connect(&mut self) -> Result<EstablishedConnection, Error> {
        let (mut rejected, mut interest) = (false, self.settings.interest.clone());
        loop {
            let token = ask_for_token(&*self.tokens, rejected).await;
            self.session_over = token.as_ref().err().and_then(|_| self.tokens.session_over());
            let token = token?;
            match self.handshake(token, interest.clone()).await {
                Err(error) if !rejected && error.code() == Some(Code::Unauthenticated) => rejected = true,
                Err(error) if interest != Interest::All && is_too_large(&error) => interest = Interest::All,
                answer => return answer,
            }
        }
    }

    /// Changes the driver only after its last `await`, so it can be cancelled.
    async fn handshake(&mut self, token: String, interest: Interest) -> Result<EstablishedConnection, Error> {
        let (connection, pushes) =
            Connection::connect_with(&self.server, self.options.connection.clone(), &mut self.dialer).await?;
        let (greeting, began) = (self.greeting(token.clone(), interest.clone()), Instant::now());
        let welcome = connection.hello_with_capabilities(greeting, &[capability::SPARSE_CURSOR]).await;
        self.session_over = connection.session_over();
        let welcome = welcome?;
        self.pacer.connected(began.elapsed().as_millis() as u64);
        self.channels.observer.connected();
        self.inbox.connected(welcome.user.id, &welcome.history);
        self.inbox.set_recent_records(welcome.attach_records);
        let (user, clock) = (welcome.user.clone(), welcome.clock);
        self.out.push(Event::Online { user: user.clone(), history: welcome.history.clone() });
        self.channels.current.send_replace(Some(CurrentConnection { connection: connection.clone(), user, clock }));
        let renewal = TokenRenewer { connection: connection.clone(), tokens: self.tokens.clone(), token, clock };
        let (sender, presences) = mpsc::channel(1);
        let subscriptions =
            Subscriptions { connection: connection.clone(), control: self.control.clone(), presences: sender };
        Ok(EstablishedConnection {
            connection,
            pushes,
            presences,
            welcome,
            network_changes: self.settings.network_changes,
            _renewal: renewal.spawn(),
            _subscriptions: self.options.attach.then(|| subscriptions.spawn(interest)),
        })
    }

    fn greeting(&self, token: String, interest: Interest) -> Greeting {
        let options = &self.options;
        // The server would push the same records on every connection until the session cursor has moved. That takes a
        // whole catch-up, and an interest can hold the cursor back for good.
        let is_paced = options.paces_catch_up || self.was_catch_up_cut_off || interest != Interest::All;
        Greeting {
            token,
            device: options.device.clone(),
            cursor: self.inbox.cursor(),
            attach: options.attach,
            bodies: options.attach && options.backlog != Backlog::Skip && !is_paced,
            device_class: options.device_class,
            interest,
        }
    }

    /// Retries until a connection is established or `give_up_after` has elapsed. `failure` is `None` before the first
    /// connection.
    pub(super) async fn reconnect(&mut self, mut failure: Option<Failure>) -> Result<EstablishedConnection, Error> {
        let mut backoff = Backoff::new(self.options.backoff_base, self.options.backoff_max);
        let mut trying_since = Instant::now();
        loop {
            let wakeups = self.settings.wakeups;
            self.read_settings();
            if let Some(Failure { error, delay_min }) = failure.take() {
                if self.must_give_up(trying_since) {
                    return Err(error);
                }
                let delay = delay_min.filter(|_| !self.must_rest()).map(|min| backoff.next(rand::random()).max(min));
                self.report_offline_and_pause(error, delay.unwrap_or_default(), wakeups).await;
            }
            while self.must_rest() {
                self.rest().await?;
                trying_since = Instant::now();
            }
            if self.settings.wakeups != wakeups {
                backoff.reset();
            }
            failure = match self.connect_unless_interrupted().await {
                Some(Err(error)) if self.may_retry(&error) => Some(Failure { error, delay_min: Some(Duration::ZERO) }),
                Some(result) => return result,
                None => None,
            };
        }
    }

    async fn connect_unless_interrupted(&mut self) -> Option<Result<EstablishedConnection, Error>> {
        self.try_send_events();
        let interruption = wait_for_interruption(self.control.subscribe(), self.settings.network_changes);
        tokio::select! {
            result = self.connect() => Some(result),
            () = interruption => None,
        }
    }

    /// The pause ends early if the session is suspended, or has been woken more than `wakeups` times.
    async fn report_offline_and_pause(&mut self, error: Error, retry_in: Duration, wakeups: u64) {
        // An application that is not consuming events needs only the last failure.
        self.out.pop_if(|event| matches!(event, Event::Offline { .. }));
        self.out.push(Event::Offline { error, retry_in });
        let end = Instant::now() + retry_in;
        while Instant::now() < end && self.settings.wakeups == wakeups && !self.must_rest() {
            let until = self.settings.closing_time(true).map_or(end, |closing| closing.min(end));
            // Ignore the result: the loop's condition covers both a change and the timeout.
            let _ = timeout_at(until, self.wait_for_settings()).await;
        }
    }

    /// Stays offline until the application resumes the session or suspends it anew. Fails if it drops the session.
    async fn rest(&mut self) -> Result<(), Error> {
        self.out.push(Event::Suspended);
        let (activity, current) = (self.settings.activity, self.channels.current.clone());
        while self.settings.activity == activity {
            tokio::select! {
                () = self.wait_for_settings() => {}
                () = current.closed() => return Err(Error::Closed { reason: "the client ended the session".into() }),
            }
        }
        Ok(())
    }

    /// Passes events to the application until the settings change.
    async fn wait_for_settings(&mut self) {
        loop {
            tokio::select! {
                room = self.channels.events.reserve(), if !self.out.is_empty() => {
                    let events = take_group(&mut self.out, &self.roots);
                    // An error only means that the application has dropped the event receiver.
                    let _ = room.map(|room| room.send(events));
                }
                _ = self.settings_changes.changed() => break,
            }
        }
        self.read_settings();
    }

    /// Passes the queued events to the application if the channel has room, without waiting.
    fn try_send_events(&mut self) {
        if !self.out.is_empty()
            && let Ok(room) = self.channels.events.try_reserve()
        {
            room.send(take_group(&mut self.out, &self.roots));
        }
    }

    fn must_give_up(&self, trying_since: Instant) -> bool {
        let is_unwanted = self.channels.commands.is_closed() && !self.has_unsent();
        is_unwanted || self.options.give_up_after.is_some_and(|after| trying_since.elapsed() >= after)
    }

    /// Whether the session is suspended, and has no reason or no time left to connect.
    fn must_rest(&self) -> bool {
        self.settings.closing_time(true).is_some_and(|closing| !self.has_unsent() || Instant::now() >= closing)
    }

    fn may_retry(&self, error: &Error) -> bool {
        let may_be_intercepted = matches!(error, Error::Tls { .. } | Error::SpeaksTls | Error::SpeaksHttp);
        is_retryable(error) || (may_be_intercepted && self.options.expects_captive_portals)
    }
}

/// Returns when an attempt to connect has become useless: the network has changed more than `network_changes` times, or
/// the grace period of a suspension is over.
async fn wait_for_interruption(mut settings: watch::Receiver<Settings>, network_changes: u64) {
    while settings.borrow_and_update().network_changes == network_changes {
        let closing = settings.borrow().closing_time(true);
        tokio::select! {
            _ = settings.changed() => {}
            () = sleep_until(closing.unwrap_or_else(Instant::now)), if closing.is_some() => return,
        }
    }
}

fn is_too_large(error: &Error) -> bool {
    matches!(error, Error::TooLarge { .. }) || error.code() == Some(Code::TooMany)
}
