//! The plan of a run, shared by the sender and receiver processes: conversations and texts.

use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::{Deserialize, Serialize};

use crate::load::accounts::Account;
use crate::load::chat::Chat;
use crate::load::endpoint::Endpoint;
use crate::load::poll::monotonic_ns;
use crate::load::wire::Id;

/// Number of generated texts when no file is given. They differ, so that a misplaced text is detected.
const GENERATED_TEXT_COUNT: usize = 64;
/// Length of each generated text.
pub const TEXT_BYTES: usize = 200;
/// Maximum number of texts taken from a file.
const FILE_TEXTS_MAX: usize = 65_536;

/// A benchmark conversation with one sender and one receiver.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Pair {
    /// The conversation id.
    pub id: Id,
    /// Index of the sending connection.
    pub sender: u32,
    /// Index of the receiving connection.
    pub receiver: u32,
    /// The conversation's latest seq_id before the run.
    pub base_seq: u64,
}

/// The setup that the benchmark sends to the receiver process when that process starts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReceiverPlan {
    /// Server addresses, which the receivers use round-robin.
    pub servers: Vec<Endpoint>,
    /// The receivers' accounts.
    pub receivers: Vec<Account>,
    /// All conversations.
    pub pairs: Vec<Pair>,
    /// The file from which the benchmark takes its message texts.
    pub texts: Option<PathBuf>,
    /// Milliseconds between receipts; 0 sends none.
    pub receipts_ms: u64,
    /// Whether the connections are WebSockets. If so, the server addresses are those of the HTTP listeners.
    pub websocket: bool,
}

/// The measurement window, on the machine's monotonic clock.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Window {
    /// Start, inclusive.
    pub from_ns: u64,
    /// End of the measurement window (exclusive), on the monotonic clock.
    pub to_ns: u64,
}

impl Window {
    /// Returns a window of `seconds` that opens `warmup` seconds from now.
    pub fn after(warmup: f64, seconds: f64) -> Window {
        let from_ns = monotonic_ns() + (warmup * 1e9) as u64;
        Window { from_ns, to_ns: from_ns + (seconds * 1e9) as u64 }
    }

    /// Whether the time `ns` lies within the window.
    pub fn holds(&self, ns: u64) -> bool {
        (self.from_ns..self.to_ns).contains(&ns)
    }

    /// Returns the length of this time window in seconds.
    pub fn seconds(&self) -> f64 {
        (self.to_ns - self.from_ns) as f64 / 1e9
    }
}

/// A command from the sender process to the receiver process, sent as one JSON line.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ReceiverCommand {
    /// Sending has started. The receiver must measure during the given window.
    Begin(Window),
    /// Asks the receiver process to report the latency of every single message, in addition to the percentiles.
    KeepEach,
    /// Sending has ended. Holds each conversation's number of acknowledged messages and its highest seq_id.
    Finish(Vec<(u64, u64)>),
}

/// The message texts of a run. Message `n` of a conversation uses the text at index `n % len`.
pub struct MessageTexts(Vec<Box<[u8]>>);

impl MessageTexts {
    /// Loads texts from a chat file, or generates deterministic ones of 200 printable bytes.
    pub fn open(file: Option<&Path>) -> anyhow::Result<MessageTexts> {
        let Some(file) = file else { return Ok(MessageTexts::generate_printable_ascii()) };
        let chat = Chat::open(file).with_context(|| file.display().to_string())?;
        let count = chat.messages.len().min(FILE_TEXTS_MAX) as u32;
        Ok(MessageTexts((0..count).map(|message| chat.text(message).as_bytes().into()).collect()))
    }

    fn generate_printable_ascii() -> MessageTexts {
        let byte = |text: usize, at: usize| b' ' + ((text * 31 + at * 7 + at * at / 13) % 95) as u8;
        MessageTexts((0..GENERATED_TEXT_COUNT).map(|text| (0..TEXT_BYTES).map(|at| byte(text, at)).collect()).collect())
    }

    /// Returns the generated text to send as benchmark message number `n`.
    pub fn of(&self, n: u32) -> &[u8] {
        &self.0[n as usize % self.0.len()]
    }

    /// Returns the length in bytes of the longest message text that the benchmark sends.
    pub fn bytes_max(&self) -> usize {
        self.0.iter().map(|text| text.len()).max().unwrap_or(0)
    }
}

/// Assigns a sender and a receiver to each conversation, and returns (sender, receiver, whether this pair was used
/// before). Every pair is used once before any is reused. A reused pair already has a 1:1 conversation, so its next
/// conversation must be a group.
pub fn assign_sender_receiver_pairs(conversations: usize, senders: usize, receivers: usize) -> Vec<(u32, u32, bool)> {
    let pair = |at: usize| {
        let (sender, round) = (at % senders, at / senders);
        (sender as u32, ((sender + round) % receivers) as u32, round >= receivers)
    };
    (0..conversations).map(pair).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn every_sender_receiver_pair_is_used_once_before_any_is_reused() {
        let pairs = assign_sender_receiver_pairs(1000, 20, 25);
        let direct: Vec<_> = pairs.iter().filter(|(_, _, again)| !again).collect();
        assert_eq!(direct.len(), 500);
        assert_eq!(direct.iter().collect::<HashSet<_>>().len(), 500);
        assert!((0..20).all(|s| pairs.iter().filter(|(sender, _, _)| *sender == s).count() == 50));
    }

    #[test]
    fn texts_are_printable_and_differ() {
        let texts = MessageTexts::open(None).unwrap();
        assert_eq!(texts.bytes_max(), TEXT_BYTES);
        assert!((0..64).all(|n| texts.of(n).iter().all(|byte| (b' '..=b'~').contains(byte))));
        assert_eq!((0..64).map(|n| texts.of(n)).collect::<HashSet<_>>().len(), 64);
        assert_eq!(texts.of(64), texts.of(0));
    }
}
