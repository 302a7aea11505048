//! A user's recovery key, its written form, and the keys that follow from it.

use std::fmt;
use std::str::FromStr;

use ed25519_dalek::SigningKey;
use skein_ids::UserId;
use skein_key_formats::primitives::hash;
use skein_key_formats::require;
use zeroize::Zeroizing;

use crate::secret::{derive, random};
use crate::{Credential, Device, Error, Identity};

/// Crockford's base 32, which has no letters that look alike.
const ALPHABET: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
const KEY_DIGITS: usize = 26;
const CHECK_DIGITS: usize = 4;
const DIGITS_PER_GROUP: usize = 5;

/// The secret from which a user's identity follows. Whoever has it can read the user's history, so a device forgets it
/// after enrolling.
pub struct RecoveryKey(Zeroizing<[u8; 16]>);

impl RecoveryKey {
    /// A new random key.
    pub fn generate() -> RecoveryKey {
        RecoveryKey(Zeroizing::new(random()))
    }

    /// The identity to compare with the account's.
    pub fn identity(&self, user: UserId) -> Identity {
        Identity(self.identity_key(user).verifying_key().to_bytes())
    }

    /// Makes a new device. `serial` is the account's `next_serial`.
    pub fn enroll(&self, user: UserId, serial: u32) -> Result<Device, Error> {
        require(serial != Credential::RECOVERY_SERIAL, "a device's serial is at least 1")?;
        Ok(Device::certify(Zeroizing::new(random()), &self.identity_key(user), user, serial))
    }

    /// The device that is in every key of this identity.
    pub fn recovery_device(&self, user: UserId) -> Device {
        let seed = derive(&*self.0, "recovery device", &user.0.to_be_bytes());
        Device::certify(seed, &self.identity_key(user), user, Credential::RECOVERY_SERIAL)
    }

    /// The written form, which [`str::parse`] reads.
    pub fn to_text(&self) -> String {
        let check = u32::from_be_bytes(hash("recovery key", &*self.0)) >> (32 - 5 * CHECK_DIGITS);
        let digits = base32(u128::from_be_bytes(*self.0), KEY_DIGITS).chain(base32(check.into(), CHECK_DIGITS));
        Vec::from_iter(Vec::from_iter(digits).chunks(DIGITS_PER_GROUP).map(String::from_iter)).join("-")
    }

    fn identity_key(&self, user: UserId) -> SigningKey {
        SigningKey::from_bytes(&derive(&*self.0, "identity", &user.0.to_be_bytes()))
    }
}

impl FromStr for RecoveryKey {
    type Err = Error;

    fn from_str(text: &str) -> Result<RecoveryKey, Error> {
        let typed = text.chars().filter(|typed| !is_separator(*typed)).take(KEY_DIGITS + CHECK_DIGITS + 1);
        let digits: Option<Vec<u8>> = typed.map(digit_of).collect();
        let digits = digits.ok_or(Error::BadRecoveryKey("it has a character that no key has"))?;
        if digits.len() != KEY_DIGITS + CHECK_DIGITS {
            return Err(Error::BadRecoveryKey("a key has 30 letters and digits"));
        }
        let number = digits[..KEY_DIGITS].iter().fold(0, |number, digit| number << 5 | u128::from(*digit));
        let key = RecoveryKey(Zeroizing::new(number.to_be_bytes()));
        let is_right = key.to_text().chars().filter_map(digit_of).eq(digits);
        is_right.then_some(key).ok_or(Error::BadRecoveryKey("a character is mistyped"))
    }
}

impl fmt::Debug for RecoveryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecoveryKey").finish_non_exhaustive()
    }
}

fn base32(number: u128, digits: usize) -> impl Iterator<Item = char> {
    (0..digits).rev().map(move |place| char::from(ALPHABET[(number >> (5 * place)) as usize % 32]))
}

/// Spaces, dashes, also those of Japanese keyboards, and the invisible characters that editors and chat apps add.
fn is_separator(typed: char) -> bool {
    let is_dash = matches!(typed, '-' | '\u{2010}'..='\u{2015}' | '\u{2212}' | '\u{30fc}' | '\u{ff0d}' | '\u{ff70}');
    let is_invisible = matches!(
        typed,
        '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}'
    );
    typed.is_whitespace() || is_dash || is_invisible
}

fn digit_of(typed: char) -> Option<u8> {
    const FULL_WIDTH_OFFSET: u32 = 0xfee0;
    let narrow = if ('！'..='～').contains(&typed) { u32::from(typed) - FULL_WIDTH_OFFSET } else { typed.into() };
    let letter = match u8::try_from(narrow).ok()?.to_ascii_uppercase() {
        b'O' => b'0',
        b'I' | b'L' => b'1',
        letter => letter,
    };
    ALPHABET.iter().position(|known| *known == letter).map(|digit| digit as u8)
}
