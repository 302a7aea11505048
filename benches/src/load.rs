//! Generates messages for 1:1 conversations. Each message is derived deterministically from its number.
//!
//! Invariant: message `n` has the same conversation and text in every run. Only the timestamp in its id changes, so a
//! rejected message can be generated again.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConnectionId, ConversationId, TimeMs, UserId};
use sequencer::Send;

/// A pool of message bodies, each with its hash.
pub struct Texts(Vec<(Bytes, logstore::id::BodyHash)>);

impl Texts {
    /// Loads the texts of the file named by `SKEIN_CHAT`, or of the sample in this repository.
    pub fn load_chat_sample() -> Texts {
        let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/sample/sample.jsonl");
        let named = std::env::var_os("SKEIN_CHAT").map(std::path::PathBuf::from);
        let path = named.as_deref().unwrap_or(&sample);
        let file = std::fs::File::open(path).expect("cannot open the chat file");
        let source: Box<dyn Read> = match path.extension() {
            Some(end) if end == "gz" => Box::new(flate2::read::GzDecoder::new(file)),
            _ => Box::new(file),
        };
        let text = |line: std::io::Result<String>| {
            let value: serde_json::Value = serde_json::from_str(&line.expect("text")).expect("JSON");
            Bytes::from(value["text"].as_str().unwrap_or_default().to_owned())
        };
        Texts::from(BufReader::new(source).lines().map(text).collect::<Vec<_>>())
    }

    /// Creates a set of benchmark message texts that holds a single text, `bytes` bytes long.
    pub fn single_of_size(bytes: usize) -> Texts {
        Texts::from(vec![Bytes::from(vec![b'x'; bytes])])
    }

    fn from(texts: Vec<Bytes>) -> Texts {
        assert!(!texts.is_empty(), "at least one message text is required");
        Texts(texts.into_iter().map(|text| (text.clone(), Send::hash_of(RecordKind::TEXT, &text))).collect())
    }
}

/// A message generator that picks conversations and texts uniformly at random.
pub struct Load {
    conversations: u64,
    texts: Texts,
}

impl Load {
    /// Creates a generator that spreads messages over `conversations` conversations.
    pub fn new(conversations: u64, texts: Texts) -> Load {
        Load { conversations, texts }
    }

    /// Returns the number of conversations.
    pub fn conversations(&self) -> u64 {
        self.conversations
    }

    /// Returns the id of generated conversation number `n`, and its two users.
    pub fn conversation(n: u64) -> (ConversationId, [UserId; 2]) {
        let users = [UserId(2 * n + 1), UserId(2 * n + 2)];
        (ConversationId::direct(users[0], users[1]), users)
    }

    /// Returns the conversation to which message number `n` is sent.
    pub fn target(&self, n: u64) -> ConversationId {
        Load::conversation(splitmix64(n) % self.conversations).0
    }

    /// Builds message `n`, with `now` as the time in its id.
    pub fn message(&self, n: u64, now: TimeMs) -> Send {
        let chance = splitmix64(n);
        let (conversation, users) = Load::conversation(chance % self.conversations);
        let more = splitmix64(chance);
        let (body, body_hash) = &self.texts.0[(more >> 1) as usize % self.texts.0.len()];
        // A UUIDv7, with 12 random bits after the version and `n` in the 62 bits after the variant, which makes it
        // unique.
        let random = u128::from(chance & 0xFFF) << 64 | u128::from(n & ((1 << 62) - 1));
        Send {
            conversation,
            sender: users[(more & 1) as usize],
            origin: ConnectionId(0),
            client_msg_id: ClientMsgId(u128::from(now.0) << 80 | 7 << 76 | 2 << 62 | random),
            kind: RecordKind::TEXT,
            body_hash: *body_hash,
            checked_upto: 0,
            body: body.clone(),
        }
    }
}

/// Hashes `n` with SplitMix64, which gives the same pseudorandom values in every run.
fn splitmix64(n: u64) -> u64 {
    let z = n.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let z = (z ^ z >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let z = (z ^ z >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ z >> 31
}
