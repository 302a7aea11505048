//! The application's control over a running session: its lifecycle, and the subscriptions that outlast a connection.
//!
//! Invariant: a call only changes the session's [`Settings`]. So it never waits, works with or without a connection,
//! and holds for every later connection.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use skein_ids::{ConversationId, SeqId, UserId};
use skein_model::Code;
use tokio::sync::watch;
use tokio::time::Instant;

use super::SessionOptions;
use super::streams::{FOLLOWED_STREAMS_MAX, StreamId};
use crate::{Error, Interest, Refusal};

/// A suspended session stays connected this long even with nothing to send. It is enough for the requests that the
/// application made just before, such as receipts.
const SUSPEND_LINGER: Duration = Duration::from_secs(1);
/// Maximum number of watched users. It is the default of the server's limit `user_watches`.
const WATCHED_USERS_MAX: usize = 1000;

/// A handle for telling a session about the application and the network. Clones share the session. Its methods return
/// at once, and can be called from any thread, whether the session is connected or not.
#[derive(Clone, Debug)]
pub struct SessionControl {
    settings: watch::Sender<Settings>,
}

/// The state that the application has asked for.
#[derive(Clone, Debug, Default)]
pub(super) struct Settings {
    pub activity: Activity,
    /// Increases whenever the connection must be replaced, because it is probably dead.
    pub network_changes: u64,
    /// Increases whenever a reconnect delay must be skipped.
    pub wakeups: u64,
    pub interest: Interest,
    pub preferred: Option<ConversationId>,
    pub watched: Vec<UserId>,
    /// Increases whenever `watched` is set.
    pub watch_calls: u64,
    /// The streams that the session has yet to start following.
    streams_to_follow: BTreeSet<StreamId>,
    suspend_grace: Duration,
}

/// The application's place in its lifecycle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Activity {
    #[default]
    Foreground,
    Background,
    Suspended {
        since: Instant,
        /// The same moment by the wall clock, which keeps running while a phone sleeps.
        wall_since: SystemTime,
    },
}

impl SessionControl {
    pub(crate) fn new(options: &SessionOptions) -> SessionControl {
        let (interest, suspend_grace) = (options.interest.clone(), options.suspend_grace);
        SessionControl { settings: watch::Sender::new(Settings { interest, suspend_grace, ..Settings::default() }) }
    }

    /// Call this when the application leaves the foreground and may be frozen. The server is told at once, so that it
    /// sends push notifications. The connection closes after a second or, while messages are unacknowledged, after up
    /// to [`SessionOptions::suspend_grace`]. The session then reports [`Event::Suspended`](crate::Event::Suspended),
    /// and stays offline until it is resumed. It keeps its unsent messages.
    pub fn suspend(&self) {
        let activity = Activity::Suspended { since: Instant::now(), wall_since: SystemTime::now() };
        self.settings.send_modify(|settings| settings.activity = activity);
    }

    /// Call this when the application is in the foreground again. A session without a connection connects at once.
    pub fn resume(&self) {
        self.settings.send_modify(|settings| settings.wake(Activity::Foreground, SystemTime::now()));
    }

    /// Like [`SessionControl::resume`], for an application that runs but is not visible. The session stays connected,
    /// and reports on each connection that the device is in the background.
    pub fn run_in_background(&self) {
        self.settings.send_modify(|settings| settings.wake(Activity::Background, SystemTime::now()));
    }

    /// Call this when the device has joined another network. The session gives up its connection or its attempt to
    /// connect, and connects again at once. A suspended session stays suspended.
    pub fn network_changed(&self) {
        self.settings.send_modify(|settings| {
            settings.network_changes += 1;
            settings.wakeups += 1;
        });
    }

    /// Replaces [`SessionOptions::interest`]. The session reads the missed records of the conversations that are now
    /// included.
    pub fn set_interest(&self, interest: Interest) {
        self.settings.send_modify(|settings| settings.interest = interest);
    }

    /// Names the conversation that the user is looking at. Its missed records are read before all others, even if the
    /// interest does not include it.
    pub fn prefer_conversation(&self, conversation: Option<ConversationId>) {
        self.settings.send_modify(|settings| settings.preferred = conversation);
    }

    /// Replaces the users whose presence is watched. Their presence arrives as
    /// [`Event::Presence`](crate::Event::Presence) after this call, on each new connection, and when it changes. A user
    /// who is no friend and has exchanged no message with this user is left out. Changes of a user who is no longer
    /// watched can arrive for another five minutes.
    ///
    /// Fails with `too_many` for more than 1,000 users.
    pub fn watch_presence(&self, users: &[UserId]) -> Result<(), Error> {
        if users.len() > WATCHED_USERS_MAX {
            let message = format!("cannot watch {} users: the limit is {WATCHED_USERS_MAX}", users.len());
            return Err(Refusal::local(Code::TooMany, message).into());
        }
        self.settings.send_modify(|settings| {
            settings.watched = users.to_vec();
            settings.watch_calls += 1;
        });
        Ok(())
    }

    /// Asks for the [`Event::Stream`](crate::Event::Stream)s of open messages that this session has not delivered: those
    /// that were read from history, or received before a restart. A session follows up to 256 streams at a time.
    pub fn follow_streams(&self, messages: &[(ConversationId, SeqId)]) {
        self.settings.send_if_modified(|settings| {
            let room = FOLLOWED_STREAMS_MAX - settings.streams_to_follow.len();
            settings.streams_to_follow.extend(messages.iter().take(room));
            !messages.is_empty()
        });
    }

    /// Whether the session has been suspended and not resumed since.
    pub fn is_suspended(&self) -> bool {
        matches!(self.settings.borrow().activity, Activity::Suspended { .. })
    }

    /// The interest that was set last.
    #[cfg(feature = "sqlite")]
    pub(crate) fn interest(&self) -> Interest {
        self.read(|settings| settings.interest.clone())
    }

    /// Takes the streams that [`SessionControl::follow_streams`] has named since the last call.
    pub(super) fn take_streams_to_follow(&self) -> BTreeSet<StreamId> {
        let mut taken = BTreeSet::new();
        self.settings.send_if_modified(|settings| {
            taken = std::mem::take(&mut settings.streams_to_follow);
            false
        });
        taken
    }

    /// Subscribes to the settings. Waiting for a change cannot fail while this handle exists.
    pub(super) fn subscribe(&self) -> watch::Receiver<Settings> {
        self.settings.subscribe()
    }

    /// Reads a part of the settings.
    pub(super) fn read<T>(&self, part: fn(&Settings) -> T) -> T {
        part(&self.settings.borrow())
    }

    /// Waits until a part of the settings differs from `known`, and returns it.
    pub(super) async fn wait_for_other<T: PartialEq>(&self, known: &T, part: fn(&Settings) -> T) -> T {
        let mut changes = self.subscribe();
        loop {
            let current = self.read(part);
            if current != *known {
                return current;
            }
            let _ = changes.changed().await;
        }
    }
}

impl Settings {
    /// The time at which a suspended session closes its connection. `None` if the session is not suspended.
    pub fn closing_time(&self, has_unsent: bool) -> Option<Instant> {
        let Activity::Suspended { since, .. } = self.activity else { return None };
        since.checked_add(if has_unsent { self.suspend_grace } else { self.suspend_grace.min(SUSPEND_LINGER) })
    }

    fn wake(&mut self, activity: Activity, now: SystemTime) {
        // If the connection is still open after the grace period, the process was frozen and the server has given up.
        if let Activity::Suspended { wall_since, .. } = self.activity
            && now.duration_since(wall_since).is_ok_and(|slept| slept > self.suspend_grace)
        {
            self.network_changes += 1;
        }
        self.activity = activity;
        self.wakeups += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspended_session_waits_longer_for_sends_and_distrusts_its_connection_after_a_sleep() {
        let (since, wall_since, seconds) = (Instant::now(), SystemTime::now(), Duration::from_secs);
        let activity = Activity::Suspended { since, wall_since };
        let suspended = Settings { activity, suspend_grace: seconds(5), ..Settings::default() };
        let closing_times = [false, true].map(|has_unsent| suspended.closing_time(has_unsent));
        assert_eq!(closing_times, [Some(since + seconds(1)), Some(since + seconds(5))]);
        for (slept, network_changes) in [(2, 0), (600, 1)] {
            let mut settings = suspended.clone();
            settings.wake(Activity::Foreground, wall_since + seconds(slept));
            assert_eq!((settings.network_changes, settings.closing_time(true)), (network_changes, None));
        }
    }
}
