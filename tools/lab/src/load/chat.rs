//! Parses a chat file: JSON lines, plain or gzip, with one message per line in sending order.
//!
//! ```text
//! {"sent_at": "2026-03-01T09:00:00Z", "conversation": "...", "index": 0, "sender": "...", "text": "..."}
//! ```
//!
//! Invariants of a [`Chat`]: a conversation's messages have the indexes 0, 1, 2, ... in file order. Every conversation
//! has at least two members, and its first member wrote its first message.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;

use hashbrown::HashMap;
use serde::Deserialize;
use skein_input::{Lines, Text};

/// The number of extra accounts that only receive. One of them is added as the second member of each conversation that
/// has a single writer. There are several, to spread those messages over more than one account.
const RECEIVE_ONLY_ACCOUNTS: usize = 8;
/// Maximum line length: the longest text that a server may allow, with every character escaped.
const LINE_BYTES_MAX: usize = 1 << 20;
/// Maximum total size of a chat file's text, which is kept in memory. The limit allows about five million real chat
/// messages.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// Longest account name that a server accepts by default.
const NAME_BYTES_MAX: usize = 64;

/// A validated chat file.
#[derive(Debug, Default)]
pub struct Chat {
    /// Account names: first the file's senders, then the extra receive-only accounts (listeners).
    pub users: Vec<String>,
    /// The conversations, in order of their first message.
    pub conversations: Vec<Conversation>,
    /// The messages, in file order.
    pub messages: Vec<Message>,
    texts: String,
}

/// One conversation in the chat file.
#[derive(Debug)]
pub struct Conversation {
    /// The conversation's id in the file.
    pub id: String,
    /// Indexes of the conversation's messages, in order.
    pub messages: Vec<u32>,
    /// Members in order of their first message. If only one user wrote, the second member is an extra receive-only
    /// account.
    pub members: Vec<u32>,
}

/// One message in a chat file.
#[derive(Clone, Copy, Debug)]
pub struct Message {
    /// Index of the message's conversation.
    pub conversation: u32,
    /// The message's position in the conversation, starting at 0.
    pub index: u32,
    /// Index of the message's sender.
    pub sender: u32,
    text_start: usize,
    text_bytes: u32,
}

/// An error in a chat file.
#[derive(Debug, thiserror::Error)]
pub enum ChatError {
    /// The file cannot be read.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// A line of the chat file is not a valid message.
    #[error("line {line}: {what}")]
    Line {
        /// Line number, starting at 1.
        line: usize,
        /// Description of the error.
        what: String,
    },
    /// The file has no messages.
    #[error("the file has no messages")]
    Empty,
}

#[derive(Deserialize)]
struct Line<'a> {
    #[serde(borrow)]
    conversation: std::borrow::Cow<'a, str>,
    index: u64,
    #[serde(borrow)]
    sender: std::borrow::Cow<'a, str>,
    #[serde(borrow)]
    text: std::borrow::Cow<'a, str>,
}

impl Chat {
    /// Reads a chat file. Gzip compression is recognised by the file's first bytes.
    pub fn open(path: &Path) -> Result<Chat, ChatError> {
        Chat::read(File::open(path)?)
    }

    /// Reads a chat file from a stream of bytes.
    pub fn read(bytes: impl Read) -> Result<Chat, ChatError> {
        parse_chat_file(Text::new(bytes, FILE_BYTES_MAX)?)
    }

    /// A message's text.
    pub fn text(&self, message: u32) -> &str {
        let message = &self.messages[message as usize];
        &self.texts[message.text_start..message.text_start + message.text_bytes as usize]
    }

    /// The user who wrote message `index` of a conversation.
    pub fn sender(&self, conversation: u32, index: u32) -> u32 {
        self.messages[self.conversations[conversation as usize].messages[index as usize] as usize].sender
    }

    /// Returns the number of messages in a conversation.
    pub fn count(&self, conversation: u32) -> u32 {
        self.conversations[conversation as usize].messages.len() as u32
    }

    /// Returns the length of the longest text, in bytes.
    pub fn text_bytes_max(&self) -> usize {
        self.messages.iter().map(|message| message.text_bytes as usize).max().unwrap_or(0)
    }

    /// Returns the number of deliveries to members other than the sender.
    pub fn deliveries(&self) -> u64 {
        let others = |c: &Conversation| (c.members.len() as u64 - 1) * c.messages.len() as u64;
        self.conversations.iter().map(others).sum()
    }
}

fn parse_chat_file(input: impl BufRead) -> Result<Chat, ChatError> {
    let mut builder = ChatBuilder::default();
    let mut lines = Lines::data(input, LINE_BYTES_MAX);
    loop {
        let advanced = lines.advance();
        let error = |what: String| ChatError::Line { line: lines.number() as usize, what };
        if !advanced.map_err(|e| error(e.to_string()))? {
            return builder.finish();
        }
        let line = lines.text().map_err(|e| error(e.to_string()))?;
        if !line.trim().is_empty() {
            let parsed: Line<'_> =
                serde_json::from_str(line).map_err(|e| error(format!("not a message in the chat file format: {e}")))?;
            builder.add(&parsed).map_err(error)?;
        }
    }
}

#[derive(Default)]
struct ChatBuilder {
    chat: Chat,
    users: HashMap<String, u32>,
    conversations: HashMap<String, u32>,
}

impl ChatBuilder {
    fn add(&mut self, line: &Line<'_>) -> Result<(), String> {
        let id =
            u32::try_from(self.chat.messages.len()).map_err(|_| "the chat file has too many messages".to_owned())?;
        let sender = self.find_or_add_user(&line.sender)?;
        let conversation = self.find_or_add_conversation(&line.conversation)?;
        let entry = &mut self.chat.conversations[conversation as usize];
        if line.index != entry.messages.len() as u64 {
            let (next, id) = (entry.messages.len(), &entry.id);
            return Err(format!("found index {}, but the next index of conversation {id} is {next}", line.index));
        }
        entry.messages.push(id);
        if !entry.members.contains(&sender) {
            entry.members.push(sender);
        }
        let (text_start, text_bytes) = (self.chat.texts.len(), line.text.len() as u32);
        self.chat.texts.push_str(&line.text);
        let index = line.index as u32;
        self.chat.messages.push(Message { conversation, index, sender, text_start, text_bytes });
        Ok(())
    }

    fn find_or_add_user(&mut self, name: &str) -> Result<u32, String> {
        if let Some(&user) = self.users.get(name) {
            return Ok(user);
        }
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(format!("a sender's name must be 1 to {NAME_BYTES_MAX} bytes long, not {}", name.len()));
        }
        let user = self.chat.users.len() as u32;
        self.chat.users.push(name.to_owned());
        self.users.insert(name.to_owned(), user);
        Ok(user)
    }

    fn find_or_add_conversation(&mut self, id: &str) -> Result<u32, String> {
        if let Some(&conversation) = self.conversations.get(id) {
            return Ok(conversation);
        }
        if id.is_empty() || id.len() > NAME_BYTES_MAX {
            return Err(format!("a conversation id must be 1 to {NAME_BYTES_MAX} bytes long, not {}", id.len()));
        }
        let conversation = self.chat.conversations.len() as u32;
        self.chat.conversations.push(Conversation { id: id.to_owned(), messages: Vec::new(), members: Vec::new() });
        self.conversations.insert(id.to_owned(), conversation);
        Ok(conversation)
    }

    /// Completes the chat by adding a receive-only second member to every conversation that has only one sender.
    fn finish(mut self) -> Result<Chat, ChatError> {
        if self.chat.messages.is_empty() {
            return Err(ChatError::Empty);
        }
        let alone: Vec<usize> = (0..self.chat.conversations.len())
            .filter(|&conversation| self.chat.conversations[conversation].members.len() == 1)
            .collect();
        let listeners = self.add_receive_only_accounts(alone.len().min(RECEIVE_ONLY_ACCOUNTS));
        for (turn, conversation) in alone.into_iter().enumerate() {
            self.chat.conversations[conversation].members.push(listeners[turn % listeners.len()]);
        }
        Ok(self.chat)
    }

    fn add_receive_only_accounts(&mut self, count: usize) -> Vec<u32> {
        let free = (1..).map(|n| format!("listener-{n}")).filter(|name| !self.users.contains_key(name));
        let names: Vec<String> = free.take(count).collect();
        let first = self.chat.users.len() as u32;
        self.chat.users.extend(names);
        (first..self.chat.users.len() as u32).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::io::Write;

    use super::*;

    /// Builds a chat for tests from (conversation, sender, text) tuples in sending order.
    pub fn chat(messages: &[(&str, &str, &str)]) -> Chat {
        let mut next = HashMap::<&str, u64>::new();
        let mut file = String::new();
        for (conversation, sender, text) in messages {
            let index = next.entry(conversation).or_default();
            let line = serde_json::json!({
                "sent_at": "2026-03-01T09:00:00Z", "conversation": conversation, "index": *index, "sender": sender, "text": text,
            });
            file.push_str(&format!("{line}\n"));
            *index += 1;
        }
        Chat::read(file.as_bytes()).unwrap()
    }

    fn error(file: &str) -> String {
        Chat::read(file.as_bytes()).unwrap_err().to_string()
    }

    #[test]
    fn parsing_preserves_texts_and_separates_interleaved_conversations() {
        let chat =
            chat(&[("x", "ann", "e\u{301} 👩‍👩‍👧"), ("y", "bob", ""), ("x", "bob", "\"quoted\\\"\n"), ("y", "bob", "b")]);
        assert_eq!(chat.users, ["ann", "bob", "listener-1"]);
        assert_eq!((0..4).map(|m| chat.text(m)).collect::<Vec<_>>(), ["e\u{301} 👩‍👩‍👧", "", "\"quoted\\\"\n", "b"]);
        assert_eq!(
            (&chat.conversations[0].messages[..], &chat.conversations[0].members[..]),
            (&[0, 2][..], &[0, 1][..])
        );
        assert_eq!(
            (&chat.conversations[1].messages[..], &chat.conversations[1].members[..]),
            (&[1, 3][..], &[1, 2][..])
        );
        assert_eq!((chat.deliveries(), chat.text_bytes_max()), (4, 22));
    }

    #[test]
    fn a_gzip_file_reads_like_a_plain_one() {
        let line = r#"{"sent_at":"2026-03-01T09:00:00Z","conversation":"c","index":0,"sender":"s","text":"hi"}"#;
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(line.as_bytes()).unwrap();
        let chat = Chat::read(&gzip.finish().unwrap()[..]).unwrap();
        assert_eq!(chat.text(0), "hi");
    }

    #[test]
    fn a_file_saved_on_windows_reads_like_a_clean_one() {
        let marked = "\u{feff}{\"conversation\":\"c\",\"index\":0,\"sender\":\"s\",\"text\":\"hé\"}\r\n\r\n";
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [marked.as_bytes(), &utf16] {
            assert_eq!(Chat::read(file).unwrap().text(0), "hé");
        }
    }

    #[test]
    fn errors_name_the_line() {
        let good = r#"{"conversation":"c","index":0,"sender":"s","text":"hi"}"#;
        assert!(error(&format!("{good}\n{{\n")).starts_with("line 2: not a message"));
        assert_eq!(
            error(&format!("{good}\n\n{good}\n")),
            "line 3: found index 0, but the next index of conversation c is 1"
        );
        let skipped = good.replace("\"index\":0", "\"index\":1");
        assert_eq!(error(&skipped), "line 1: found index 1, but the next index of conversation c is 0");
        let nameless = good.replace("\"sender\":\"s\"", "\"sender\":\"\"");
        assert!(error(&nameless).starts_with("line 1: a sender's name"));
        assert!(error(&format!("{good}\n{}", "x".repeat(LINE_BYTES_MAX + 1))).starts_with("line 2: longer than"));
        assert_eq!(error("\n"), "the file has no messages");
    }

    #[test]
    fn a_receive_only_account_never_has_the_name_of_a_sender() {
        let chat = chat(&[("x", "listener-1", "alone")]);
        assert_eq!(chat.users, ["listener-1", "listener-2"]);
    }
}
