//! Measurements and verification results of a replay.

use std::time::Duration;

use serde::Serialize;

use crate::load::chat::Chat;
use crate::load::latency::{Latency, Percentiles};

/// Maximum number of mismatches to print. Further mismatches are only counted.
const MISMATCHES_PRINTED_MAX: u64 = 20;

/// Counters updated during a replay.
pub struct Counters {
    /// Messages in the file.
    pub messages: u64,
    /// Conversations in the file.
    pub conversations: u64,
    /// Expected deliveries to members other than the sender.
    pub deliveries_expected: u64,
    /// Number of users that have connected and caught up at least once.
    pub attached: u64,
    /// Messages acknowledged as durable.
    pub acked: u64,
    /// Deliveries to members other than the sender.
    pub delivered: u64,
    /// Deliveries that were read from history after an interruption, instead of being pushed live.
    pub filled: u64,
    /// The number of requests that the server refused with a temporary error. Each was retried.
    pub refusals: u64,
    /// Connections lost during the replay.
    pub connections_lost: u64,
    /// Messages that were read back and matched.
    pub verified: u64,
    /// Conversations read back.
    pub conversations_read: u64,
    /// The total number of differences, of any kind, between the chat file and what the server returned.
    pub mismatches: u64,
    /// Time from the first message to the last ack and delivery.
    pub played: Duration,
    /// Latency from a message's first send attempt to its durable ack.
    pub send_to_durable: Latency,
    /// Latency from a message's first send attempt to each live delivery.
    pub send_to_receive: Latency,
    seen: Vec<bool>,
}

impl Counters {
    /// Creates counters for a replay of `chat`.
    pub fn new(chat: &Chat) -> Counters {
        Counters {
            messages: chat.messages.len() as u64,
            conversations: chat.conversations.len() as u64,
            deliveries_expected: chat.deliveries(),
            attached: 0,
            acked: 0,
            delivered: 0,
            filled: 0,
            refusals: 0,
            connections_lost: 0,
            verified: 0,
            conversations_read: 0,
            mismatches: 0,
            played: Duration::ZERO,
            send_to_durable: Latency::new(),
            send_to_receive: Latency::new(),
            seen: vec![false; chat.users.len()],
        }
    }

    /// Records that `user` has connected and caught up. Each user is counted once.
    pub fn attach(&mut self, user: u32) {
        if !std::mem::replace(&mut self.seen[user as usize], true) {
            self.attached += 1;
        }
    }

    /// Counts a difference between an expected and an actual result of the replay, and prints it if it is among the
    /// first few.
    pub fn mismatch(&mut self, what: impl FnOnce() -> String) {
        self.mismatches += 1;
        if self.mismatches <= MISMATCHES_PRINTED_MAX {
            eprintln!("skein: {}", what());
        }
    }

    /// Computes the results.
    pub fn report(&self) -> Report {
        let seconds = self.played.as_secs_f64();
        let a_second = |count: u64| if seconds > 0.0 { count as f64 / seconds } else { 0.0 };
        Report {
            messages: self.messages,
            conversations: self.conversations,
            deliveries: self.delivered,
            verified: self.verified,
            mismatches: self.mismatches + (self.messages - self.verified.min(self.messages)),
            seconds,
            sends_per_s: a_second(self.messages),
            deliveries_per_s: a_second(self.delivered),
            send_to_durable_ms: self.send_to_durable.percentiles(),
            send_to_receive_ms: self.send_to_receive.percentiles(),
            filled_from_history: self.filled,
            refusals_retried: self.refusals,
            connections_lost: self.connections_lost,
        }
    }
}

/// The results of a finished replay.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Messages in the file.
    pub messages: u64,
    /// Conversations in the file.
    pub conversations: u64,
    /// Deliveries to members other than the sender.
    pub deliveries: u64,
    /// Messages that were read back and matched.
    pub verified: u64,
    /// The number of mismatches with the chat file, found either in live delivery or when the history was read back.
    pub mismatches: u64,
    /// Time from the first message to the last ack and delivery.
    pub seconds: f64,
    /// Throughput in messages per second, counting messages that were both stored durably and received.
    pub sends_per_s: f64,
    /// Deliveries per second.
    pub deliveries_per_s: f64,
    /// Latency from a message's first send attempt to its durable ack.
    pub send_to_durable_ms: Percentiles,
    /// Latency from a message's first send attempt to live delivery.
    pub send_to_receive_ms: Percentiles,
    /// Number of messages that a client missed during an interruption and then read from history.
    pub filled_from_history: u64,
    /// Temporary refusals, each of which was retried.
    pub refusals_retried: u64,
    /// Connections that were lost and reopened.
    pub connections_lost: u64,
}

impl Report {
    /// Formats the results as table rows.
    pub fn table(&self) -> Vec<(&'static str, String)> {
        let mut rows = vec![
            ("messages", format!("{} in {} conversations", self.messages, self.conversations)),
            ("verified", format!("{} of {}, {} mismatches", self.verified, self.messages, self.mismatches)),
            ("time", format!("{:.2} s", self.seconds)),
            ("sent", format!("{:.0} messages/s", self.sends_per_s)),
            ("received", format!("{:.0} deliveries/s", self.deliveries_per_s)),
            ("send -> durable", self.send_to_durable_ms.to_text()),
            ("send -> receive", self.send_to_receive_ms.to_text()),
        ];
        if self.connections_lost > 0 {
            let words = format!(
                "{} connections lost, {} missed deliveries recovered from history",
                self.connections_lost, self.filled_from_history
            );
            rows.push(("interruptions", words));
        }
        rows
    }
}
