//! Numbers, confirms and repeats the signals of one call. No I/O.
//!
//! Invariants:
//!
//! - A signal stays queued until the other device has confirmed it.
//! - Only the signal with the next number is taken.

use std::collections::VecDeque;

use skein_model::{Code, FIXED_LIMITS};

use crate::{CallId, CallSignal, Refusal};

/// Maximum number of a call's signals that the other device has not confirmed.
pub(super) const QUEUED_SIGNALS_MAX: usize = 256;
/// How long the other device has to confirm a signal.
const REPEAT_AFTER_MS: u64 = 1000;

#[derive(Debug, Default)]
pub(super) struct Channel {
    /// The signals after `confirmed`, in order.
    unconfirmed: VecDeque<String>,
    /// The highest number that the other device has taken.
    confirmed: u32,
    /// How many of `unconfirmed` have been sent since the last repeat began.
    sent: usize,
    repeat_at_ms: Option<u64>,
    /// The highest number that this device has taken.
    received: u32,
    /// When a request is due even without data, as a keep-alive or to report `received`.
    keep_alive_at_ms: u64,
}

impl Channel {
    pub fn queue(&mut self, data: String) -> Result<(), Refusal> {
        let (bytes, limit) = (data.len(), FIXED_LIMITS.call_signal_bytes);
        if data.is_empty() {
            Err(Refusal::local(Code::BadField, "a signal must not be empty".into()))
        } else if bytes > limit {
            Err(Refusal::local(Code::TooLong, format!("the signal has {bytes} bytes, but the limit is {limit}")))
        } else if self.unconfirmed.len() == QUEUED_SIGNALS_MAX {
            let message = format!("the other device has yet to confirm {QUEUED_SIGNALS_MAX} signals");
            Err(Refusal::local(Code::LimitReached, message))
        } else {
            self.unconfirmed.push_back(data);
            Ok(())
        }
    }

    /// Handles a signal of the other device, and returns its data if it is the next and there is room for it.
    pub fn receive(&mut self, signal: CallSignal, has_room: bool, now_ms: u64) -> Option<String> {
        self.confirm(signal.received, now_ms);
        // A repeated signal is answered too, because it means that the confirmation was lost.
        if signal.number != 0 {
            self.keep_alive_at_ms = now_ms;
        }
        let is_taken = has_room && signal.number.checked_sub(1) == Some(self.received);
        self.received += u32::from(is_taken);
        is_taken.then_some(signal.data)
    }

    /// When the next request is due. Before the answer, only keep-alives are.
    pub fn due_ms(&self, is_answered: bool) -> u64 {
        if is_answered && self.sent < self.unconfirmed.len() {
            return 0;
        }
        self.repeat_at_ms.map_or(self.keep_alive_at_ms, |repeat_at_ms| repeat_at_ms.min(self.keep_alive_at_ms))
    }

    /// Returns the next signal to send, or else a keep-alive.
    pub fn take(&mut self, id: CallId, is_answered: bool, keep_alive_ms: u64, now_ms: u64) -> CallSignal {
        if self.repeat_at_ms.is_some_and(|repeat_at_ms| repeat_at_ms <= now_ms) {
            self.start_over();
        }
        self.keep_alive_at_ms = now_ms.saturating_add(keep_alive_ms);
        let Some(data) = self.unconfirmed.get(self.sent).filter(|_| is_answered) else {
            return CallSignal::new(id, 0, self.received, String::new());
        };
        self.sent += 1;
        CallSignal::new(id, self.confirmed + self.sent as u32, self.received, data.clone())
    }

    /// Notes that the server has accepted a request. The wait for a confirmation begins only now, so that a slow upload
    /// causes no repeat.
    pub fn accepted(&mut self, now_ms: u64) {
        if self.sent > 0 {
            self.repeat_at_ms.get_or_insert(now_ms + REPEAT_AFTER_MS);
        }
    }

    /// Makes a request due at once, beginning with the oldest unconfirmed signal.
    pub fn start_over(&mut self) {
        (self.sent, self.repeat_at_ms, self.keep_alive_at_ms) = (0, None, 0);
    }

    fn confirm(&mut self, received: u32, now_ms: u64) {
        let count = received.saturating_sub(self.confirmed) as usize;
        if (1..=self.unconfirmed.len()).contains(&count) {
            self.unconfirmed.drain(..count);
            (self.confirmed, self.sent) = (received, self.sent.saturating_sub(count));
            self.repeat_at_ms = (self.sent > 0).then_some(now_ms + REPEAT_AFTER_MS);
        }
    }
}
