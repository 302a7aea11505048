//! Silent badge updates, sent after a user reads messages on another device.
//!
//! Invariants: only providers that support badge-only updates are used, under the same backoff as other notifications.
//! The badge is recounted before it is sent.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::Token;

use super::backoff;
use super::badge::StaleBadge;
use super::decide::NOTIFICATION_TTL_SECS;
use super::worker::{POLL_INTERVAL, PushContext, Routes};
use crate::RequestError;
use crate::outbound::push::{Notification, PushTarget};

/// Maximum number of users whose badges are updated concurrently.
const CONCURRENT_BADGE_UPDATES_MAX: usize = 16;

/// Sends badge updates until the node stops.
pub(crate) async fn run_badge_updates(pushes: Arc<PushContext>) {
    let (mut look, mut in_flight) = (tokio::time::interval(POLL_INTERVAL), FuturesUnordered::new());
    while !pushes.decider.sequencer.handles().iter().all(|shard| shard.is_stopped()) {
        while in_flight.len() < CONCURRENT_BADGE_UPDATES_MAX
            && let Some(reader) = pushes.next_stale_badge()
        {
            in_flight.push(pushes.update_badge(reader));
        }
        tokio::select! {
            _ = look.tick() => {}
            Some(()) = in_flight.next(), if !in_flight.is_empty() => {}
        }
    }
}

impl PushContext {
    fn next_stale_badge(&self) -> Option<StaleBadge> {
        self.badges.lock().take(self.now())
    }

    async fn update_badge(&self, reader: StaleBadge) {
        let after = self.send_badge(&reader).await.unwrap_or_else(|fault| {
            tracing::debug!(%fault, "cannot update a device's badge count; will retry");
            Some(Duration::ZERO)
        });
        if let Some(after) = after {
            let at = backoff::next_retry_time(reader.tries, after, self.now(), rand::random());
            self.badges.lock().schedule_retry(reader, at);
        }
    }

    /// Updates the unread badge (the count on the app icon) on a user's phones, if it is out of date. Returns a retry
    /// delay if any phone could not be updated.
    async fn send_badge(&self, reader: &StaleBadge) -> Result<Option<Duration>, RequestError> {
        let (services, user) = (&self.decider.services, reader.user);
        let mut tokens = services.devices.list(user).await?;
        tokens.retain(|one| reader.needs_badge_push(one) && self.providers.supports_badge(&one.token.provider));
        if !tokens.is_empty() {
            let connected = self.decider.there.devices_registered_elsewhere(user).await;
            tokens.retain(|one| !connected.contains(&one.device));
        }
        if tokens.is_empty() {
            return Ok(None);
        }
        let badge = services.conversations.badge(user).await?;
        let is_right = self.badges.lock().shown_badge(user) == Some(badge);
        let notices =
            tokens.iter().map(|one| (badge_notification(user, one.token.clone(), badge), one.since)).collect();
        let routes = Routes::of(&self.providers, &tokens);
        let after = if is_right { None } else { self.send_to_providers(&routes, notices, &mut Vec::new()).await };
        if after.is_none() {
            self.badges.lock().record_badge_sent(user, badge, Some(self.now()));
        }
        Ok(after)
    }
}

/// Builds a badge-only notification.
fn badge_notification(user: UserId, Token { provider, token }: Token, badge: u32) -> Notification {
    Notification {
        target: PushTarget { provider, token },
        user,
        collapse_id: "badge".into(),
        title: String::new(),
        body: String::new(),
        badge,
        conversation: ConversationId::system(user),
        seq: SeqId(0),
        is_mention: false,
        keep_secs: NOTIFICATION_TTL_SECS,
        extra: String::new(),
    }
}
