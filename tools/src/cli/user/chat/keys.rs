//! Decodes the bytes that a terminal sends into keys, pastes and mouse events.
//!
//! Invariants: an unknown escape sequence is dropped, not typed. Pasted text is never decoded as keys, however long it
//! is.

use terminput::{Event, KeyCode, KeyModifiers};

/// The empty set of modifier keys, for use in patterns alongside `CTRL`, `ALT` and `SHIFT`.
pub const NONE: KeyModifiers = KeyModifiers::NONE;

const ESCAPE: u8 = 0x1b;
/// Pasted text is truncated to this many bytes. That is still more than the editor accepts, so the editor rejects a
/// truncated paste instead of inserting part of it.
const PASTE_BYTES_MAX: usize = 1 << 20;
/// The sequence that ends a paste.
const PASTE_END: &[u8] = b"\x1b[201~";

/// Decodes terminal input, which may be split anywhere.
#[derive(Default)]
pub struct KeyDecoder {
    incomplete: Vec<u8>,
}

impl KeyDecoder {
    /// Decodes the bytes of one read. If the last byte read is an escape byte, it is taken as the Esc key.
    pub fn decode(&mut self, bytes: &[u8]) -> Vec<Event> {
        let mut events = Vec::new();
        for &byte in bytes {
            if byte == ESCAPE && self.incomplete == [ESCAPE] {
                events.push(Event::Key(KeyCode::Esc.into()));
                continue;
            }
            self.incomplete.push(byte);
            if self.incomplete != [ESCAPE] {
                events.extend(self.take_event());
            }
        }
        if self.incomplete == [ESCAPE] {
            events.extend(self.take_event());
        }
        events
    }

    fn take_event(&mut self) -> Option<Event> {
        let parsed = Event::parse_from(&self.incomplete);
        if !matches!(parsed, Ok(None)) {
            self.incomplete.clear();
        } else if self.incomplete.len() > PASTE_BYTES_MAX + PASTE_END.len() {
            self.incomplete.remove(PASTE_BYTES_MAX);
        }
        match parsed.ok().flatten()? {
            // A line that was typed before the terminal entered raw mode ends in a line feed, which is Ctrl-J.
            Event::Key(key) if (key.modifiers, key.code) == (terminput::CTRL, KeyCode::Char('j')) => {
                Some(Event::Key(KeyCode::Enter.into()))
            }
            event => Some(event),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(code: KeyCode) -> Event {
        Event::Key(code.into())
    }

    #[test]
    fn a_key_may_be_split_between_reads() {
        let mut decoder = KeyDecoder::default();
        assert_eq!(decoder.decode(b"\xe4\xbd"), []);
        assert_eq!(decoder.decode(b"\xa0\x1b["), [key(KeyCode::Char('你'))]);
        assert_eq!(decoder.decode(b"D\x1b\x1b"), [key(KeyCode::Left), key(KeyCode::Esc), key(KeyCode::Esc)]);
    }

    #[test]
    fn unknown_sequences_and_invalid_text_are_dropped() {
        assert_eq!(KeyDecoder::default().decode(b"\x1b[99~\xffa\n"), [key(KeyCode::Char('a')), key(KeyCode::Enter)]);
    }

    #[test]
    fn a_huge_paste_is_shortened_and_none_of_it_is_typed() {
        let input = [&b"\x1b[200~"[..], &b"x\r".repeat(PASTE_BYTES_MAX / 2 + 100)[..], PASTE_END].concat();
        let events = KeyDecoder::default().decode(&input);
        assert!(matches!(&events[..], [Event::Paste(text)] if text.len() <= PASTE_BYTES_MAX));
    }
}
