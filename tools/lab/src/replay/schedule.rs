//! Decides when each message of a replayed chat may be sent. A message waits until its sender has seen the previous
//! one.
//!
//! Within a conversation, message i + 1 may be sent once its sender has received or sent message i.
//!
//! Invariant: each message is released (allowed to be sent) exactly once, and after all earlier messages of its
//! conversation.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;
use std::time::Duration;

use crate::load::chat::Chat;

/// Tracks which messages of each conversation have been released, that is, allowed to be sent.
pub struct Schedule {
    /// For each conversation, the index of the first message that is not yet allowed to be sent.
    next: Vec<u32>,
}

impl Schedule {
    /// Creates a schedule in which no message may be sent yet.
    pub fn new(chat: &Chat) -> Schedule {
        Schedule { next: vec![0; chat.conversations.len()] }
    }

    /// Starts a conversation. Returns the indexes of the messages that may now be sent: those before the first change
    /// of sender. These messages depend on no earlier message.
    pub fn begin(&mut self, chat: &Chat, conversation: u32) -> Range<u32> {
        if self.next[conversation as usize] == 0 { self.release_consecutive_messages(chat, conversation) } else { 0..0 }
    }

    /// Records that `user` received message `index`. Returns the indexes of the messages that `user` may now send as a
    /// result.
    pub fn received(&mut self, chat: &Chat, conversation: u32, user: u32, index: u32) -> Range<u32> {
        let next = self.next[conversation as usize];
        let waited_for =
            index + 1 == next && next < chat.count(conversation) && chat.sender(conversation, next) == user;
        if waited_for { self.release_consecutive_messages(chat, conversation) } else { 0..0 }
    }

    /// Allows the conversation's next message to be sent, and also the messages from the same sender that directly
    /// follow it.
    fn release_consecutive_messages(&mut self, chat: &Chat, conversation: u32) -> Range<u32> {
        let start = self.next[conversation as usize];
        let sender = chat.sender(conversation, start);
        let count = chat.count(conversation);
        let same = (start..count).take_while(|&index| chat.sender(conversation, index) == sender).count() as u32;
        self.next[conversation as usize] = start + same;
        start..start + same
    }
}

/// Delays messages to keep a fixed rate: message k of the file is due k / rate seconds after the start.
pub struct Pacer {
    interval: Duration,
    waiting: BinaryHeap<Reverse<u32>>,
}

impl Pacer {
    /// Creates a pacer for a total rate across all conversations.
    pub fn new(messages_per_s: f64) -> Pacer {
        Pacer { interval: Duration::from_secs_f64(1.0 / messages_per_s), waiting: BinaryHeap::new() }
    }

    /// Returns when `message` is due, relative to the start.
    pub fn due(&self, message: u32) -> Duration {
        // f64 is precise enough: after a day at 10,000 messages per second, the error is only nanoseconds.
        Duration::from_secs_f64(self.interval.as_secs_f64() * f64::from(message))
    }

    /// Queues a message until it is due to be sent.
    pub fn hold(&mut self, message: u32) {
        self.waiting.push(Reverse(message));
    }

    /// Removes and returns the next queued message, if it is due. `elapsed` is the time since the replay started.
    pub fn take_due(&mut self, elapsed: Duration) -> Option<u32> {
        let due = self.next_due()? <= elapsed;
        if due { self.waiting.pop().map(|Reverse(message)| message) } else { None }
    }

    /// Returns when the next queued message is due, relative to the start.
    pub fn next_due(&self) -> Option<Duration> {
        self.waiting.peek().map(|&Reverse(message)| self.due(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::chat::tests::chat;

    #[test]
    fn consecutive_messages_are_sent_together_and_the_next_sender_waits_to_receive_them() {
        let chat =
            chat(&[("c", "ann", "0"), ("c", "ann", "1"), ("c", "bob", "2"), ("c", "cid", "3"), ("c", "cid", "4")]);
        let (ann, bob, cid) = (0, 1, 2);
        let mut schedule = Schedule::new(&chat);
        assert_eq!(schedule.begin(&chat, 0), 0..2);
        assert!(schedule.begin(&chat, 0).is_empty());
        assert!(schedule.received(&chat, 0, bob, 0).is_empty());
        assert!(schedule.received(&chat, 0, cid, 1).is_empty(), "not cid's turn");
        assert_eq!(schedule.received(&chat, 0, bob, 1), 2..3);
        assert!(schedule.received(&chat, 0, bob, 1).is_empty(), "released once");
        assert!(schedule.received(&chat, 0, ann, 2).is_empty());
        assert_eq!(schedule.received(&chat, 0, cid, 2), 3..5);
        assert!(schedule.received(&chat, 0, ann, 4).is_empty(), "the end");
    }

    #[test]
    fn every_message_is_released_once_and_in_order_in_any_delivery_order() {
        let turns: Vec<(&str, &str, &str)> = (0..200u32)
            .map(|i| (["x", "y", "z"][(i % 3) as usize], ["a", "b", "c", "d"][(i * i / 7 % 4) as usize], ""))
            .collect();
        let chat = chat(&turns);
        let mut schedule = Schedule::new(&chat);
        let mut next = [0u32; 3];
        let mut heard: Vec<(u32, u32)> = Vec::new();
        let mut take = |conversation: u32, run: Range<u32>, heard: &mut Vec<(u32, u32)>| {
            for index in run {
                assert_eq!(index, next[conversation as usize]);
                next[conversation as usize] += 1;
                heard.push((conversation, index));
            }
        };
        for conversation in 0..3 {
            take(conversation, schedule.begin(&chat, conversation), &mut heard);
        }
        while let Some((conversation, index)) = heard.pop() {
            for user in 0..4 {
                take(conversation, schedule.received(&chat, conversation, user, index), &mut heard);
            }
        }
        assert_eq!(next, [0, 1, 2].map(|c| chat.count(c)));
    }

    #[test]
    fn pacing_releases_in_file_order_when_due_and_not_before() {
        let mut pace = Pacer::new(1000.0);
        pace.hold(7);
        pace.hold(3);
        assert_eq!(pace.next_due(), Some(Duration::from_millis(3)));
        assert_eq!(pace.take_due(Duration::from_micros(2999)), None);
        assert_eq!(pace.take_due(Duration::from_millis(9)), Some(3));
        assert_eq!(pace.take_due(Duration::from_millis(6)), None);
        assert_eq!(pace.take_due(Duration::from_millis(7)), Some(7));
        assert_eq!(pace.next_due(), None);
    }
}
