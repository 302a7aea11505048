//! The written form of a recovery key.

use skein_ids::UserId;
use skein_keys::{Error, Identity, RecoveryKey};

fn read(text: &str) -> Result<Identity, Error> {
    text.parse::<RecoveryKey>().map(|key| key.identity(UserId(1)))
}

#[test]
fn a_key_is_read_as_people_save_and_type_it() {
    let key = RecoveryKey::generate();
    let text = key.to_text();
    let full_width = text.chars().map(|narrow| char::from_u32(u32::from(narrow) + 0xfee0).unwrap()).collect();
    for saved in [
        text.to_lowercase(),
        format!("\u{feff}{text}\r\n"),
        text.replace('-', " \u{2013}\u{a0}"),
        text.replace('-', "").replace('0', "O").replace('1', "l"),
        format!("\u{202a}{}\u{202c}", text.replace('-', "\u{30fc}")),
        full_width,
    ] {
        assert_eq!(read(&saved), Ok(key.identity(UserId(1))), "{saved}");
    }
}

#[test]
fn a_mistyped_key_is_refused_with_its_cause() {
    let text = crate::published::recovery_key();
    for (index, typed) in text.char_indices().filter(|(_, typed)| *typed != '-') {
        let mut mistyped = text.clone();
        mistyped.replace_range(index..=index, if typed == 'Z' { "Y" } else { "Z" });
        assert_eq!(read(&mistyped), Err(Error::BadRecoveryKey("a character is mistyped")), "{mistyped}");
    }
    for wrong_length in ["", &text[1..], &text.repeat(1000)] {
        assert_eq!(read(wrong_length), Err(Error::BadRecoveryKey("a key has 30 letters and digits")));
    }
    assert_eq!(read("my password!"), Err(Error::BadRecoveryKey("it has a character that no key has")));
}
