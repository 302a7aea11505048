//! Parses sizes such as `64MiB`, `1.5 GB` and `512Mi`.
//!
//! Invariant: a unit with `i` (`MiB`) is a power of 1024, and a unit with only `B` (`MB`) is a power of 1000. A bare
//! prefix such as `M` is refused, because tools disagree about its meaning.

/// The unit prefixes, in ascending order.
const UNIT_PREFIXES: &str = "kmgt";
/// Maximum number of decimal places that are parsed in a size. Further digits are too small to change the resulting
/// number of bytes.
const DECIMALS_MAX: usize = 18;

/// Parses a number of bytes. Units are case-insensitive, and a fraction of a byte is dropped.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let not_a_size = || format!("{text:?} is not a size such as \"64MiB\" or \"1.5GB\"");
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let number = number.trim_end();
    let (digits, decimals) = parse_decimal(number).ok_or_else(not_a_size)?;
    let (prefix, suffix) = unit.split_at_checked(1).unwrap_or_default();
    let power = UNIT_PREFIXES.find(&prefix.to_ascii_lowercase()).filter(|_| !prefix.is_empty()).map(|at| at as u32 + 1);
    let is_bytes = ["", "b", "byte", "bytes"].contains(&unit.to_ascii_lowercase().as_str());
    let factor = match (power, suffix.to_ascii_lowercase().as_str()) {
        _ if is_bytes && decimals == 0 => 1,
        (Some(power), "ib" | "i") => 1024u128.pow(power),
        (Some(power), "b") => 1000u128.pow(power),
        (Some(_), "") => {
            let prefix = prefix.to_ascii_uppercase();
            return Err(format!("{text:?} is ambiguous: write \"{number}{prefix}iB\" or \"{number}{prefix}B\""));
        }
        _ => return Err(not_a_size()),
    };
    let bytes = digits.checked_mul(factor).and_then(|scaled| u64::try_from(scaled / 10u128.pow(decimals)).ok());
    bytes.ok_or_else(|| format!("{text:?} does not fit in 64 bits"))
}

/// Parses a decimal number. Returns all its digits as one integer, and how many of them follow the decimal point.
fn parse_decimal(number: &str) -> Option<(u128, u32)> {
    let number = number.strip_prefix('+').unwrap_or(number).replace('_', "");
    let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
    let digits = format!("{whole}{fraction}");
    if fraction.len() > DECIMALS_MAX || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some((digits.parse().ok()?, fraction.len() as u32))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fractions_and_the_usual_units_are_read() {
        let cases = [
            ("1.5GiB", 3 << 29),
            (" 0.5 mib ", 1 << 19),
            ("512Mi", 512 << 20),
            ("2TiB", 2 << 40),
            ("1.1GB", 1_100_000_000),
            ("64kb", 64_000),
            ("0.1KiB", 102),
            ("1_000 bytes", 1000),
            ("18446744073709551615", u64::MAX),
        ];
        for (text, bytes) in cases {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn an_ambiguous_size_is_refused() {
        assert_eq!(parse_size("64m").unwrap_err(), "\"64m\" is ambiguous: write \"64MiB\" or \"64MB\"");
        for text in ["1,5GiB", "1,000MB", "1.000", "1.5B", "1.2.3MB", "1e3", ".MB", "5é", "-1", ""] {
            assert!(parse_size(text).unwrap_err().contains("such as"), "{text}");
        }
        assert!(parse_size("16777216TiB").unwrap_err().contains("64 bits"));
    }
}
