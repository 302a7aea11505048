//! Parses password hashes that other servers made: bcrypt and PBKDF2.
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

/// bcrypt defines no cost below 4. The highest takes about a second, which every attempt to sign in pays.
const BCRYPT_COSTS: RangeInclusive<u32> = 4..=14;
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
pub enum ForeignHash {
    Bcrypt { cost: u32, salt: [u8; 16], hash: [u8; 23] },
    Pbkdf2 { digest: Digest, iterations: NonZeroU32, salt: Vec<u8>, hash: Vec<u8> },
}

/// The hash function of PBKDF2.
#[derive(Clone, Copy)]
pub enum Digest {
    Sha1,
    Sha256,
    Sha512,
}

/// Whether a password hash claims to be bcrypt or PBKDF2. It may still be malformed.
pub fn is_foreign_hash(text: &str) -> bool {
    ["$2", "$pbkdf2", "pbkdf2_"].iter().any(|prefix| text.starts_with(prefix))
}

/// Checks the form and the cost of a bcrypt or PBKDF2 hash. The error does not repeat the hash.
pub fn check_foreign_hash(text: &str) -> Result<(), String> {
    ForeignHash::parse(text).map(drop).map_err(|why| format!("password_phc: {why}"))
}

impl ForeignHash {
    /// The error names what is wrong, and does not repeat the hash.
    pub fn parse(text: &str) -> Result<ForeignHash, String> {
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
    let (digest, block_bytes) = match name {
        "pbkdf2" | "pbkdf2-sha1" | "pbkdf2_sha1" => (Digest::Sha1, 20),
        "pbkdf2-sha256" | "pbkdf2_sha256" => (Digest::Sha256, 32),
        "pbkdf2-sha512" | "pbkdf2_sha512" => (Digest::Sha512, 64),
        _ => return Err("a PBKDF2 hash must use SHA-1, SHA-256 or SHA-512".into()),
    };
    if !PBKDF2_OUTPUT_BYTES.contains(&hash.len()) {
        let (least, most) = PBKDF2_OUTPUT_BYTES.into_inner();
        return Err(format!("the PBKDF2 output must be {least} to {most} bytes long"));
    }
    let most = PBKDF2_ITERATIONS_MAX / hash.len().div_ceil(block_bytes) as u32;
    let iterations = iterations.parse().ok().filter(|count: &NonZeroU32| count.get() <= most);
    let iterations = iterations.ok_or_else(|| format!("the PBKDF2 iterations must be 1 to {most}"))?;
    Ok(ForeignHash::Pbkdf2 { digest, iterations, salt, hash })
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
