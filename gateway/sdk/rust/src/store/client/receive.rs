//! Runs the session, and stores its events before the application sees them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use skein_ids::ConversationName;

use super::reset::Reset;
use super::{SessionConnection, Store, StoreError, Update, Worker, repaired_error};
use crate::{Backlog, Event, Session, SessionOptions, SessionSender, ThreadRoots, TokenSource};

/// Once a transaction holds this many events, no more are added. The limit is needed because a transaction blocks the
/// application's reads.
const TRANSACTION_EVENTS_MAX: usize = 256;
/// The number of transactions' events that wait while keys are fetched. Beyond it, that request times out, and its messages
/// open later.
const READ_AHEAD_MAX: usize = 256;

type TakenEvents = Result<(Vec<Event>, ThreadRoots), StoreError>;

/// Closes the session when dropped. Otherwise the session would keep reconnecting until it had sent all of its queued
/// messages.
pub(super) struct CloseOnDrop(pub(super) Session);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Worker {
    /// Returns when the server turns out to have lost data.
    pub(super) async fn receive_events(
        &self,
        server: &str,
        options: SessionOptions,
        tokens: Arc<dyn TokenSource>,
    ) -> Result<Reset, StoreError> {
        let repair_id = self.shared.with_store(Store::repair_id).await?;
        let progress = self.shared.with_store(Store::progress).await?;
        let backlog = if options.backlog == Backlog::All { Backlog::All } else { Backlog::Newest };
        let options = SessionOptions { progress, backlog, attach: true, paces_catch_up: true, ..options };
        let mut session = CloseOnDrop(Session::start_offline(server, options, tokens, self.shared.control.clone()));
        let sender = session.0.sender();
        let mut read_ahead = VecDeque::new();
        loop {
            let events = match read_ahead.pop_front() {
                Some(events) => events,
                None => take_events(&mut session.0).await,
            };
            if let Some(details) = session.0.session_over() {
                self.shared.session_over.get_or_init(|| details);
            }
            let (events, roots) = events?;
            let roots = Arc::new(roots);
            for events in split_after_each_greeting(events) {
                if let Some(Event::Reset { history, .. }) = events.last() {
                    return Ok(if history.is_empty() { Reset::SameHistory } else { Reset::NewHistory });
                }
                let opening = self.open_events(events, &roots, &sender);
                let (events, roots) = (while_reading(opening, &mut session.0, &mut read_ahead).await?, roots.clone());
                let apply =
                    move |store: &Store| Ok(store.apply_unless_repaired(repair_id, &events, &roots)?.then_some(events));
                let events = self.shared.with_store(apply).await?.ok_or_else(repaired_error)?;
                if self.greets_other_history(&events).await? {
                    return Ok(Reset::NewHistory);
                }
                self.trigger_background_work_for_events(&events, &sender).await?;
                for event in events {
                    self.report(Update::Event(event)).await;
                }
            }
        }
    }

    /// Whether the events end with a connection to another history. A reset is then certain, so nothing may use it.
    async fn greets_other_history(&self, events: &[Event]) -> Result<bool, StoreError> {
        let Some(Event::Online { history, .. }) = events.last() else { return Ok(false) };
        let history = history.clone();
        self.shared.with_store(move |store| store.is_restored(&history)).await
    }

    async fn open_events(
        &self,
        events: Vec<Event>,
        roots: &ThreadRoots,
        sender: &SessionSender,
    ) -> Result<Vec<Event>, StoreError> {
        if let Some((connection, _)) =
            sender.current_connection().filter(|_| events.iter().any(|event| matches!(event, Event::Row(_))))
        {
            self.shared.take_encrypted_rows(&connection).await?;
        }
        self.shared.open_events(events, roots).await
    }

    /// Triggers the work that newly stored events require from the client's other background loops, such as refreshing
    /// contacts.
    async fn trigger_background_work_for_events(
        &self,
        events: &[Event],
        sender: &SessionSender,
    ) -> Result<(), StoreError> {
        if events.iter().all(|event| matches!(event, Event::Stream(_))) {
            return Ok(());
        }
        if events.iter().any(may_change_contacts) {
            self.shared.are_contacts_stale.store(true, Ordering::Relaxed);
        }
        if events.iter().any(|event| matches!(event, Event::Online { .. })) {
            self.shared.wake_send.notify_one();
            self.shared.wake_edits.notify_one();
        }
        // A connection is published only after an `Online` event, with which the store has checked its owner.
        match events.iter().rfind(|event| matches!(event, Event::Online { .. } | Event::Offline { .. })) {
            Some(Event::Online { .. }) => self.publish_current_connection(sender).await?,
            Some(_) => drop(self.shared.link.send_replace(None)),
            None => {}
        }
        self.follow_catch_up(events).await?;
        self.shared.wake_refresh.notify_one();
        self.shared.wake_expire.notify_one();
        Ok(())
    }

    /// Notes whether the connection has caught up. Records that are missing by then will not arrive, unless the server
    /// withholds them because of the session's interest.
    async fn follow_catch_up(&self, events: &[Event]) -> Result<(), StoreError> {
        let latest = events.iter().rfind(|event| matches!(event, Event::Online { .. } | Event::CaughtUp));
        let Some(is_caught_up) = latest.map(|event| matches!(event, Event::CaughtUp)) else { return Ok(()) };
        if is_caught_up {
            let interest = self.shared.control.interest();
            self.shared.with_store(move |store| store.note_trailing_holes(&interest)).await?;
        }
        self.shared.is_caught_up.send_replace(is_caught_up);
        Ok(())
    }

    async fn publish_current_connection(&self, sender: &SessionSender) -> Result<(), StoreError> {
        let mut link = None;
        if let Some((connection, clock)) = sender.current_connection() {
            self.shared.with_store(move |store| store.save_clock(clock)).await?;
            let known = self.shared.encrypted.lock().clone();
            self.shared.mark_encrypted(connection.exchange_encrypted(&known)).await?;
            link = Some(SessionConnection { sender: sender.clone(), connection });
        }
        self.shared.keys.connected();
        self.shared.link.send_replace(link);
        Ok(())
    }
}

/// Splits events after each that tells the store its owner or its history. Records are opened with both.
fn split_after_each_greeting(mut events: Vec<Event>) -> Vec<Vec<Event>> {
    let mut parts = Vec::new();
    while let Some(at) = events.iter().position(|event| matches!(event, Event::Online { .. } | Event::Reset { .. })) {
        let rest = events.split_off(at + 1);
        parts.push(std::mem::replace(&mut events, rest));
    }
    parts.extend((!events.is_empty()).then_some(events));
    parts
}

/// Goes on taking the session's events during `work`, which may wait for a reply that comes behind them.
async fn while_reading<T>(
    work: impl Future<Output = T>,
    session: &mut Session,
    taken: &mut VecDeque<TakenEvents>,
) -> T {
    tokio::pin!(work);
    loop {
        let has_room = taken.len() < READ_AHEAD_MAX && taken.back().is_none_or(Result::is_ok);
        tokio::select! {
            biased;
            result = &mut work => return result,
            events = take_events(session), if has_room => add_to_transactions(taken, events),
        }
    }
}

/// Live events arrive one by one, so they fill the last transaction before they start another.
fn add_to_transactions(transactions: &mut VecDeque<TakenEvents>, taken: TakenEvents) {
    match (transactions.back_mut(), taken) {
        (Some(Ok((events, roots))), Ok((more, more_roots))) if events.len() < TRANSACTION_EVENTS_MAX => {
            events.extend(more);
            roots.merge(&more_roots);
        }
        (_, taken) => transactions.push_back(taken),
    }
}

/// Waits for an event, and also takes any others that are ready, so that they can all be stored in one disk write.
async fn take_events(session: &mut Session) -> TakenEvents {
    let mut events = session.next_group().await?;
    let mut roots = session.thread_roots().clone();
    while events.len() < TRANSACTION_EVENTS_MAX
        && let Some(Ok(more)) = session.next_group().now_or_never()
    {
        events.extend(more);
        roots.merge(session.thread_roots());
    }
    Ok((events, roots))
}

/// Whether the event may change the user's contacts. Such changes are announced in the user's system log.
fn may_change_contacts(event: &Event) -> bool {
    matches!(event, Event::Record(record) if matches!(record.conversation.name(), Some(ConversationName::System(_))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_events_fill_whole_transactions_and_an_error_stays_behind_them() {
        let mut transactions = VecDeque::new();
        for _ in 0..=TRANSACTION_EVENTS_MAX {
            add_to_transactions(&mut transactions, Ok((vec![Event::CaughtUp], ThreadRoots::default())));
        }
        add_to_transactions(&mut transactions, Err(StoreError::Offline));

        let sizes = Vec::from_iter(transactions.into_iter().map(|taken| taken.ok().map(|(events, _)| events.len())));
        assert_eq!(sizes, [Some(TRANSACTION_EVENTS_MAX), Some(1), None]);
    }
}
