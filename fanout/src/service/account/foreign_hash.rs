//! Password hashes that other servers made: bcrypt and PBKDF2. An imported account keeps one until its first login.
//!
//! | Form | Example |
//! |---|---|
//! | bcrypt | `$2b$10$` (or `2a`, `2y`), then 22 characters of salt and 31 of hash |
//! | PBKDF2, PHC | `$pbkdf2-sha256$i=600000,l=32$SALT$HASH` |
//! | PBKDF2, passlib | `$pbkdf2-sha256$29000$SALT$HASH` |
//! | PBKDF2, Django | `pbkdf2_sha256$600000$SALT$HASH` |
//!
//! Invariant: a hash above the cost limits does not parse, so it is never computed, however it came to be stored.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};
use ring::pbkdf2;

/// bcrypt defines no cost below 4. The highest takes about a second, which every attempt to sign in pays.
const BCRYPT_COSTS: RangeInclusive<u32> = 4..=14;
/// bcrypt ignores the rest of a longer password.
const BCRYPT_PASSWORD_BYTES_MAX: usize = 72;
/// Maximum PBKDF2 iterations over all blocks of the output: about a second, and more than Django's default.
const PBKDF2_ITERATIONS_MAX: u32 = 2_000_000;
/// A shorter output would match wrong passwords too easily.
const PBKDF2_OUTPUT_BYTES: RangeInclusive<usize> = 16..=64;
/// Maximum length of a whole hash. It bounds the salt.
const HASH_BYTES_MAX: usize = 512;

/// Some implementations pad base64, and some leave stray bits in the last character of a salt.
const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_decode_allow_trailing_bits(true);
const BCRYPT_BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::BCRYPT, LENIENT);
const BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);

/// A parsed hash whose cost is within the limits.
#[derive(Clone)]
pub(super) enum ForeignHash {
    Bcrypt { cost: u32, salt: [u8; 16], hash: [u8; 23] },
    Pbkdf2 { algorithm: pbkdf2::Algorithm, iterations: NonZeroU32, salt: Vec<u8>, hash: Vec<u8> },
}

/// Whether a password hash claims to be bcrypt or PBKDF2. It may still be malformed.
#[doc(hidden)]
pub fn is_foreign_hash(text: &str) -> bool {
    ["$2", "$pbkdf2", "pbkdf2_"].iter().any(|prefix| text.starts_with(prefix))
}

/// Checks the form and the cost of a bcrypt or PBKDF2 hash. The error does not repeat the hash.
#[doc(hidden)]
pub fn check_foreign_hash(text: &str) -> Result<(), String> {
    ForeignHash::parse(text).map(drop).map_err(|why| format!("password_phc: {why}"))
}

impl ForeignHash {
    pub(super) fn parse(text: &str) -> Result<ForeignHash, String> {
        if text.len() > HASH_BYTES_MAX {
            return Err(format!("the hash is longer than {HASH_BYTES_MAX} bytes"));
        }
        match text.split('$').collect::<Vec<_>>()[..] {
            ["", "2a" | "2b" | "2y", cost, salt_and_hash] => parse_bcrypt(cost, salt_and_hash),
            _ if text.starts_with("$2") => {
                Err("a bcrypt hash must be $2a$, $2b$ or $2y$, a cost, $ and the hash".into())
            }
            ["", name, parameters, salt, hash] => {
                let hash = decode(hash, "hash")?;
                parse_pbkdf2(name, phc_iterations(parameters, hash.len())?, decode(salt, "salt")?, hash)
            }
            // Django hashes the salt's text.
            [name, iterations, salt, hash] => parse_pbkdf2(name, iterations, salt.into(), decode(hash, "hash")?),
            _ => Err("a PBKDF2 hash must have an algorithm, iterations, a salt and the hash, separated by $".into()),
        }
    }

    /// Whether the hash was made from this password. It takes as long as the hash's cost says.
    pub(super) fn matches(&self, password: &str) -> bool {
        match self {
            ForeignHash::Bcrypt { cost, salt, hash } => {
                let key: Vec<u8> = password.bytes().chain([0]).take(BCRYPT_PASSWORD_BYTES_MAX).collect();
                let made = bcrypt::bcrypt(*cost, *salt, &key);
                // BLAKE3's hashes are compared in constant time.
                blake3::hash(&made[..hash.len()]) == blake3::hash(hash)
            }
            ForeignHash::Pbkdf2 { algorithm, iterations, salt, hash } => {
                pbkdf2::verify(*algorithm, *iterations, salt, password.as_bytes(), hash).is_ok()
            }
        }
    }
}

fn parse_bcrypt(cost: &str, salt_and_hash: &str) -> Result<ForeignHash, String> {
    let cost = cost.parse().ok().filter(|cost| BCRYPT_COSTS.contains(cost));
    let cost =
        cost.ok_or_else(|| format!("the bcrypt cost must be {} to {}", BCRYPT_COSTS.start(), BCRYPT_COSTS.end()))?;
    let parsed = salt_and_hash.split_at_checked(22).and_then(|(salt, hash)| {
        let (salt, hash) = (BCRYPT_BASE64.decode(salt).ok()?, BCRYPT_BASE64.decode(hash).ok()?);
        Some(ForeignHash::Bcrypt { cost, salt: salt.try_into().ok()?, hash: hash.try_into().ok()? })
    });
    parsed.ok_or_else(|| "a bcrypt hash must end with 53 characters of salt and hash".into())
}

fn parse_pbkdf2(name: &str, iterations: &str, salt: Vec<u8>, hash: Vec<u8>) -> Result<ForeignHash, String> {
    let (algorithm, block_bytes) = match name {
        "pbkdf2" | "pbkdf2-sha1" | "pbkdf2_sha1" => (pbkdf2::PBKDF2_HMAC_SHA1, 20),
        "pbkdf2-sha256" | "pbkdf2_sha256" => (pbkdf2::PBKDF2_HMAC_SHA256, 32),
        "pbkdf2-sha512" | "pbkdf2_sha512" => (pbkdf2::PBKDF2_HMAC_SHA512, 64),
        _ => return Err("a PBKDF2 hash must use SHA-1, SHA-256 or SHA-512".into()),
    };
    if !PBKDF2_OUTPUT_BYTES.contains(&hash.len()) {
        let (least, most) = PBKDF2_OUTPUT_BYTES.into_inner();
        return Err(format!("the PBKDF2 output must be {least} to {most} bytes long"));
    }
    let most = PBKDF2_ITERATIONS_MAX / hash.len().div_ceil(block_bytes) as u32;
    let iterations = iterations.parse().ok().filter(|count: &NonZeroU32| count.get() <= most);
    let iterations = iterations.ok_or_else(|| format!("the PBKDF2 iterations must be 1 to {most}"))?;
    Ok(ForeignHash::Pbkdf2 { algorithm, iterations, salt, hash })
}

/// Returns the iterations of `i=N`, of `i=N,l=LENGTH` or of passlib's bare `N`.
fn phc_iterations(parameters: &str, hash_bytes: usize) -> Result<&str, String> {
    let iterations = match parameters.split_once(",l=") {
        Some((_, length)) if length.parse() != Ok(hash_bytes) => {
            return Err("the PBKDF2 parameter l is not the length of the hash".into());
        }
        Some((iterations, _)) => iterations,
        None => parameters,
    };
    Ok(iterations.strip_prefix("i=").unwrap_or(iterations))
}

/// Decodes base64, in which passlib writes `.` for `+`.
fn decode(text: &str, what: &str) -> Result<Vec<u8>, String> {
    BASE64.decode(text.replace('.', "+")).map_err(|_| format!("the PBKDF2 {what} is not base64"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Hashes of "correct horse", made with libxcrypt and Python's hashlib.
    const HASHES: [&str; 11] = [
        "$2a$04$abcdefghijklmnopqrstuujydOTSfIH/d5oUHpsygqV5X9xJLQc6e",
        "$2b$04$abcdefghijklmnopqrstuujydOTSfIH/d5oUHpsygqV5X9xJLQc6e",
        "$2y$04$abcdefghijklmnopqrstuujydOTSfIH/d5oUHpsygqV5X9xJLQc6e",
        "$pbkdf2$i=10,l=20$++++IHNhbHQ$GZN3Fqw7CJROR2cv7/LKsADhKRw",
        "$pbkdf2-sha1$i=10,l=32$++++IHNhbHQ$GZN3Fqw7CJROR2cv7/LKsADhKRzna2h1B+ZYVyui87o",
        "$pbkdf2-sha256$i=10,l=32$++++IHNhbHQ$XMTN62HCDq857kWCK4Vf1lY15RVrBBF64glsTwXxch4",
        "$pbkdf2-sha512$i=10$++++IHNhbHQ$2evUeLsTvmQCJRb2PX7WoBc24Paj5vkGYtLpsdhRfMA",
        "$pbkdf2-sha256$10$....IHNhbHQ$XMTN62HCDq857kWCK4Vf1lY15RVrBBF64glsTwXxch4",
        "pbkdf2_sha1$10$seasalt$jAFEmttL0Xo+ZWd1LOsptYqbRzw=",
        "pbkdf2_sha256$10$seasalt$XDHys9VSpcUQ/JYORcuek+9NZi0Klg1vhHc1q/ro4qw=",
        "pbkdf2_sha512$10$seasalt$GytfLpxRaT7dpSCFjzQZGc0TpTnFxZVAPU3gSP9dbwOyAQWzIfUmgD5fo+dVgIasJkL7gjphVrxEA+tUWL3TRQ==",
    ];

    #[test]
    fn only_the_right_password_matches_each_form() {
        for text in HASHES {
            let hash = ForeignHash::parse(text).unwrap();
            assert!(is_foreign_hash(text) && hash.matches("correct horse"), "{text}");
            assert!(!hash.matches("correct horse ") && !hash.matches(""), "{text}");
        }
    }

    #[test]
    fn bcrypt_reads_72_bytes_of_a_password() {
        let hash = ForeignHash::parse("$2b$04$abcdefghijklmnopqrstuubzadhGtS2zEF.gu0yd0opP6cVzb.e0i").unwrap();
        assert_eq!([71, 72, 80].map(|bytes| hash.matches(&"x".repeat(bytes))), [false, true, true]);
    }

    #[test]
    fn a_costly_or_malformed_hash_is_refused_with_its_cause() {
        let (bcrypt, two_blocks, django) = (HASHES[1], HASHES[4], HASHES[9]);
        for (text, cause) in [
            (bcrypt.replace("$04$", "$15$"), "cost must be 4 to 14"),
            (bcrypt.replace("$04$", "$03$"), "cost must be 4 to 14"),
            (bcrypt.replace("$2b$", "$2x$"), "$2a$, $2b$ or $2y$"),
            (bcrypt[..59].to_owned(), "53 characters"),
            (django.replace("$10$", "$2000001$"), "1 to 2000000"),
            (django.replace("$10$", "$0$"), "1 to 2000000"),
            (two_blocks.replace("i=10", "i=1000001"), "1 to 1000000"),
            (two_blocks.replace("l=32", "l=20"), "parameter l"),
            (django.replace("sha256", "md5"), "SHA-1, SHA-256 or SHA-512"),
            (django.replace("seasalt", &"s".repeat(512)), "longer than 512"),
            ("pbkdf2_sha256$10$salt$".to_owned(), "16 to 64 bytes"),
            ("pbkdf2_sha256$10$salt$!".to_owned(), "hash is not base64"),
            ("pbkdf2_sha256$10".to_owned(), "separated by $"),
        ] {
            let why = check_foreign_hash(&text).unwrap_err();
            assert!(why.contains(cause), "{text}: {why}");
        }
        assert_eq!(check_foreign_hash(&bcrypt.replace("$04$", "$14$")), Ok(()));
        assert_eq!(check_foreign_hash(&django.replace("$10$", "$2000000$")), Ok(()));
    }

    proptest! {
        #[test]
        fn a_hash_with_an_odd_character_is_refused(form in 0..8_usize, at in 0..60_usize, odd in "[é王!]") {
            let mut text = HASHES[form].to_owned();
            text.insert_str(at.min(text.len()), &odd);
            prop_assert!(check_foreign_hash(&text).is_err(), "{text}");
        }
    }
}
