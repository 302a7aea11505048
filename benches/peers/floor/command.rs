//! The four Redis commands that the load generator sends, and the commands between replicas, which have the same syntax.

use std::io::Write;

use crate::Result;

pub const UNKNOWN: &str = "a command is not XADD, PUBLISH, SUBSCRIBE or ECHO";
const WORDS_MAX: usize = 5;

pub enum Command<'a> {
    Store { message: &'a [u8] },
    Publish { channel: &'a [u8], message: &'a [u8] },
    Subscribe { channel: &'a [u8] },
    Echo { text: &'a [u8] },
    Peer(PeerCommand<'a>),
    Unknown,
}

/// A log has the number of the node that leads it. A length counts its entries.
#[derive(Clone, Copy)]
pub enum PeerCommand<'a> {
    Hello { node: usize },
    Forward { log: usize, entry: Entry<'a> },
    Append { log: usize, entry: Entry<'a> },
    Synced { log: usize, node: usize, length: usize },
    Commit { log: usize, length: usize },
}

#[derive(Clone, Copy)]
pub struct Entry<'a> {
    /// Identifies the sender's node and connection.
    pub origin: usize,
    pub channel: &'a [u8],
    pub message: &'a [u8],
}

impl<'a> Command<'a> {
    /// Returns the first command and the input after it, or `None` if the input does not start with a whole command.
    /// A command is an array of bulk strings, or one line of words.
    pub fn parse(mut input: &'a [u8]) -> Option<(Command<'a>, &'a [u8])> {
        let mut words: [&[u8]; WORDS_MAX] = Default::default();
        match take_line(&mut input)? {
            [b'*', count @ ..] => {
                for word in words.iter_mut().take(decimal(count)?) {
                    *word = take_bulk_string(&mut input)?;
                }
            }
            line => words.iter_mut().zip(line.split(|&byte| byte == b' ')).for_each(|(word, text)| *word = text),
        }
        let command = match words {
            [b"XADD", _stream, _id, _field, message] => Command::Store { message },
            [b"PUBLISH", channel, message, ..] => Command::Publish { channel, message },
            [b"SUBSCRIBE", channel, ..] => Command::Subscribe { channel },
            [b"ECHO", text, ..] => Command::Echo { text },
            _ => PeerCommand::from_words(words).map_or(Command::Unknown, Command::Peer),
        };
        Some((command, input))
    }
}

impl<'a> PeerCommand<'a> {
    pub fn put(self, output: &mut Vec<u8>) -> Result<()> {
        let (name, numbers, strings): (&[u8], &[usize], &[&[u8]]) = match self {
            PeerCommand::Hello { node } => (b"HELLO", &[node], &[]),
            PeerCommand::Forward { log, entry } => (b"FORWARD", &[log, entry.origin], &[entry.channel, entry.message]),
            PeerCommand::Append { log, entry } => (b"APPEND", &[log, entry.origin], &[entry.channel, entry.message]),
            PeerCommand::Synced { log, node, length } => (b"SYNCED", &[log, node, length], &[]),
            PeerCommand::Commit { log, length } => (b"COMMIT", &[log, length], &[]),
        };
        write!(output, "*{}\r\n", 1 + numbers.len() + strings.len())?;
        put_bulk_string(output, name)?;
        numbers.iter().try_for_each(|number| put_bulk_string(output, &number.to_le_bytes()))?;
        strings.iter().try_for_each(|string| put_bulk_string(output, string))
    }

    fn from_words(words: [&'a [u8]; WORDS_MAX]) -> Option<PeerCommand<'a>> {
        let number = |at: usize| words[at].try_into().ok().map(usize::from_le_bytes);
        let entry = || Some(Entry { origin: number(2)?, channel: words[3], message: words[4] });
        Some(match words[0] {
            b"HELLO" => PeerCommand::Hello { node: number(1)? },
            b"FORWARD" => PeerCommand::Forward { log: number(1)?, entry: entry()? },
            b"APPEND" => PeerCommand::Append { log: number(1)?, entry: entry()? },
            b"SYNCED" => PeerCommand::Synced { log: number(1)?, node: number(2)?, length: number(3)? },
            b"COMMIT" => PeerCommand::Commit { log: number(1)?, length: number(2)? },
            _ => return None,
        })
    }
}

pub fn put_bulk_string(output: &mut Vec<u8>, string: &[u8]) -> Result<()> {
    write!(output, "${}\r\n", string.len())?;
    output.extend_from_slice(string);
    output.extend_from_slice(b"\r\n");
    Ok(())
}

fn take_line<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let newline = input.iter().position(|&byte| byte == b'\n')?;
    Some(input.split_off(..=newline)?.trim_ascii_end())
}

fn take_bulk_string<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = decimal(take_line(input)?.strip_prefix(b"$")?)?;
    let string = input.split_off(..length)?;
    take_line(input)?;
    Some(string)
}

fn decimal(digits: &[u8]) -> Option<usize> {
    str::from_utf8(digits).ok()?.parse().ok()
}
