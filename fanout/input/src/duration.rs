//! Parses durations such as `10s`, `1.5h` and `2 days`.
//!
//! Invariant: units are case-insensitive, except that `M` is refused. It could mean minutes or months.

use std::time::Duration;

/// Parses a duration. Every number except 0 needs a unit.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        let (minutes, months) = (text.replace('M', "m"), text.replace('M', "months"));
        return Err(format!("{text:?} is ambiguous: write {minutes:?} for minutes, or {months:?} for months"));
    }
    humantime::parse_duration(&text.to_lowercase()).map_err(|error| match text.parse::<f64>() {
        Ok(number) if number.is_finite() && number > 0.0 => {
            format!("{text} has no unit: write a duration such as \"{text}s\" or \"{text}ms\"")
        }
        _ => format!("{text:?} is not a duration such as \"10s\", \"15m\" or \"2d\": {error}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_units_are_case_insensitive() {
        for (text, seconds) in [("1.5h", 5400), (" 2 Days ", 172_800), ("1H 30min", 5400), ("2000MS", 2), ("0", 0)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
    }

    #[test]
    fn a_capital_m_is_refused_with_both_of_its_meanings() {
        let error = parse_duration("10M").unwrap_err();
        assert!(error.contains("\"10m\" for minutes") && error.contains("\"10months\""), "{error}");
        assert!(parse_duration("10months").is_ok());
        assert!(parse_duration("1H30M").is_err(), "the M cannot be guessed");
    }

    #[test]
    fn an_invalid_duration_gives_an_error_with_the_expected_format() {
        assert_eq!(parse_duration("10").unwrap_err(), "10 has no unit: write a duration such as \"10s\" or \"10ms\"");
        for text in ["", "soon", "-5s", "00:10:00"] {
            assert!(parse_duration(text).unwrap_err().contains("such as \"10s\""), "{text}");
        }
    }
}
