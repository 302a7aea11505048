//! Parses the four Redis commands that the load generator sends.

const WORDS_MAX: usize = 5;

pub enum Command<'a> {
    Store { message: &'a [u8] },
    Publish { channel: &'a [u8], message: &'a [u8] },
    Subscribe { channel: &'a [u8] },
    Echo { text: &'a [u8] },
    Unknown,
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
            _ => Command::Unknown,
        };
        Some((command, input))
    }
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
