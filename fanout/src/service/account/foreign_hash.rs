//! Checks a password against a hash that another server made. An imported account keeps one until its first login.

use ring::pbkdf2;
use skein_input::foreign_hash::{Digest, ForeignHash};

/// bcrypt ignores the rest of a longer password.
const BCRYPT_PASSWORD_BYTES_MAX: usize = 72;

/// Whether the hash was made from this password. The hash's cost determines how long this takes.
pub(super) fn matches(hash: &ForeignHash, password: &str) -> bool {
    match hash {
        ForeignHash::Bcrypt { cost, salt, hash } => {
            let key: Vec<u8> = password.bytes().chain([0]).take(BCRYPT_PASSWORD_BYTES_MAX).collect();
            let made = bcrypt::bcrypt(*cost, *salt, &key);
            // BLAKE3's hashes are compared in constant time.
            blake3::hash(&made[..hash.len()]) == blake3::hash(hash)
        }
        ForeignHash::Pbkdf2 { digest, iterations, salt, hash } => {
            let algorithm = match digest {
                Digest::Sha1 => pbkdf2::PBKDF2_HMAC_SHA1,
                Digest::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
                Digest::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
            };
            pbkdf2::verify(algorithm, *iterations, salt, password.as_bytes(), hash).is_ok()
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use skein_input::foreign_hash::{check_foreign_hash, is_foreign_hash};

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
            assert!(is_foreign_hash(text) && matches(&hash, "correct horse"), "{text}");
            assert!(!matches(&hash, "correct horse ") && !matches(&hash, ""), "{text}");
        }
    }

    #[test]
    fn bcrypt_reads_72_bytes_of_a_password() {
        let hash = ForeignHash::parse("$2b$04$abcdefghijklmnopqrstuubzadhGtS2zEF.gu0yd0opP6cVzb.e0i").unwrap();
        assert_eq!([71, 72, 80].map(|bytes| matches(&hash, &"x".repeat(bytes))), [false, true, true]);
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
