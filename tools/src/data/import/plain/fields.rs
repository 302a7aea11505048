//! Converts the values of one row to ids, texts, times and flags, as SQL tools spell them.
//!
//! Invariants: a value that cannot be converted is recorded as a problem and read as absent, so that one pass finds all
//! problems of a row. A value that nobody asked for remains, and is reported as ignored.

use std::time::UNIX_EPOCH;

use logstore::id::TimeMs;
use unicode_normalization::UnicodeNormalization;

use super::read::Value;

pub const ID_BYTES_MAX: usize = 255;
/// Number of characters of a value that an error repeats.
const EXCERPT_CHARS: usize = 60;

/// The names of a field, in order of preference. Errors use the first.
pub type Names = &'static [&'static str];

/// The values of a row that have not been taken yet.
pub struct Fields {
    cells: Vec<(String, Value)>,
    now: TimeMs,
    pub problems: Vec<String>,
    /// Whether a time had no zone, and was read as UTC.
    pub has_assumed_utc: bool,
}

impl Fields {
    pub fn new(cells: Vec<(String, Value)>, now: TimeMs) -> Fields {
        Fields { cells, now, problems: Vec::new(), has_assumed_utc: false }
    }

    /// Takes a field without the spaces around it, and converts it. Returns `None` if it is absent, NULL or invalid.
    pub fn optional<T>(&mut self, names: Names, convert: impl FnOnce(&str) -> Result<T, String>) -> Option<T> {
        let (name, value) = names.iter().find_map(|name| Some((name, self.take(name).filter(|it| !is_null(it))?)))?;
        self.check(name, into_text(value).and_then(|text| convert(text.trim())))
    }

    /// Takes a field as [`Fields::optional`] does, and records a problem if it is absent.
    pub fn required<T: Default>(&mut self, names: Names, convert: impl FnOnce(&str) -> Result<T, String>) -> T {
        let known = self.problems.len();
        let value = self.optional(names, convert);
        if value.is_none() && self.problems.len() == known {
            self.problems.push(format!("{} is missing", names[0]));
        }
        value.unwrap_or_default()
    }

    /// Takes a text exactly as it is written. Returns `None` only if the row has no such field.
    pub fn verbatim(&mut self, name: &str) -> Option<String> {
        let value = self.take(name)?;
        Some(self.check(name, into_text(value)).unwrap_or_default())
    }

    /// Takes a field that holds one text or a JSON array of them.
    pub fn list(&mut self, name: &str) -> Vec<String> {
        let values = match self.take(name) {
            Some(Value::List(values)) => values,
            Some(value) => array_in_text(&value).unwrap_or_else(|| vec![value]),
            None => Vec::new(),
        };
        values.into_iter().filter(|it| !is_null(it)).filter_map(|value| self.check(name, into_text(value))).collect()
    }

    /// Takes a time, in milliseconds since 1970.
    pub fn time(&mut self, names: Names) -> Option<u64> {
        let now = self.now;
        let (time, has_zone) = self.optional(names, |text| match parse_time(text)? {
            (time, _) if time > now.0 => Err(format!("{} is in the future; check its unit and zone", excerpt(text))),
            parsed => Ok(parsed),
        })?;
        self.has_assumed_utc |= !has_zone;
        Some(time)
    }

    /// Records the error of a result as a problem of the field `name`.
    pub fn check<T>(&mut self, name: &str, result: Result<T, String>) -> Option<T> {
        result.map_err(|cause| self.problems.push(format!("{name}: {cause}"))).ok()
    }

    /// Records a problem unless a condition holds. It is not recorded after another, of which it may be a consequence.
    pub fn ensure(&mut self, condition: bool, problem: &str) {
        if !condition && self.problems.is_empty() {
            self.problems.push(problem.into());
        }
    }

    /// Returns the names of the remaining fields that have a value.
    pub fn ignored(self) -> impl Iterator<Item = String> {
        self.cells.into_iter().filter(|(_, value)| !is_null(value)).map(|(name, _)| name)
    }

    fn take(&mut self, name: &str) -> Option<Value> {
        let mut given = self.cells.extract_if(.., |(known, _)| known == name).map(|(_, value)| value);
        let first = given.next()?;
        if given.any(|other| other != first) {
            self.problems.push(format!("{name} is given twice, with different values"));
        }
        Some(first)
    }
}

fn is_null(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Text(text) => text.trim().is_empty(),
        Value::Bare(text) => matches!(text.trim(), "" | "NULL" | "\\N"),
        Value::List(_) | Value::Unusable(_) => false,
    }
}

/// Parses a text that holds a JSON array, as SQL's aggregate functions put into a cell.
fn array_in_text(value: &Value) -> Option<Vec<Value>> {
    let (Value::Text(text) | Value::Bare(text)) = value else { return None };
    let array: Vec<Option<String>> = serde_json::from_str(text).ok()?;
    Some(array.into_iter().flatten().map(Value::Text).collect())
}

fn into_text(value: Value) -> Result<String, String> {
    match value {
        Value::Null => Ok(String::new()),
        Value::Text(text) | Value::Bare(text) => Ok(text),
        Value::List(_) => Err("expected a string or a number, not an array".into()),
        Value::Unusable(cause) => Err(cause.into()),
    }
}

/// Quotes the beginning of a value for an error.
pub fn excerpt(text: &str) -> String {
    match text.char_indices().nth(EXCERPT_CHARS) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

/// Accepts any text.
pub fn text(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

/// Normalizes an id, so that `12`, `"12"` and `12.0` are equal. An id has no control characters.
pub fn id(text: &str) -> Result<String, String> {
    let is_rounded =
        || text.contains('+') && text.contains(['E', 'e']) && text.replace(',', ".").parse::<f64>().is_ok();
    match () {
        () if text.len() > ID_BYTES_MAX => Err(format!("longer than {ID_BYTES_MAX} bytes")),
        () if text.contains(char::is_control) => Err(format!("{} contains a control character", excerpt(text))),
        () if is_rounded() => Err(format!("{text:?} was rounded by a spreadsheet; format that column as text")),
        () if text.is_ascii() => Ok(without_zero_fraction(text).to_owned()),
        () => Ok(text.nfc().collect()),
    }
}

pub fn integer(text: &str) -> Result<i64, String> {
    without_zero_fraction(text).parse().map_err(|_| format!("{} is not a whole number", excerpt(text)))
}

pub fn flag(text: &str) -> Result<bool, String> {
    match without_zero_fraction(text).to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "1" => Ok(true),
        "false" | "f" | "no" | "n" | "0" => Ok(false),
        _ => Err(format!("{} is neither true nor false", excerpt(text))),
    }
}

/// Drops the `.0` that data frames add to the integers of a column with NULLs.
fn without_zero_fraction(text: &str) -> &str {
    text.strip_suffix(".0").filter(|whole| whole.parse::<i64>().is_ok()).unwrap_or(text)
}

/// Returns the milliseconds since 1970, and whether the text determines its zone.
fn parse_time(text: &str) -> Result<(u64, bool), String> {
    let timestamp = || {
        // Slashes are unambiguous if the year comes first.
        let dashed = text.replacen('/', "-", if text.find('/') == Some(4) { 2 } else { 0 });
        let time = skein_input::parse_date_or_time(&dashed).ok()?;
        Some((time.at.duration_since(UNIX_EPOCH).ok()?.as_millis() as u64, time.has_zone))
    };
    parse_unix_time(text).map(|time| (time, true)).or_else(timestamp).ok_or_else(|| {
        format!("{} is not a time such as \"2021-11-23 12:00:00+01:00\" or the Unix time 1637665200", excerpt(text))
    })
}

/// Parses a Unix time, whose size reveals its unit from 1973 on. Smaller numbers are refused, because they are more
/// likely a spreadsheet's or a Julian count of days.
fn parse_unix_time(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let whole = whole.parse::<u64>().ok().filter(|_| fraction.bytes().all(|byte| byte.is_ascii_digit()))?;
    match whole.checked_ilog10()? {
        0..8 => None,
        8..11 => Some(whole * 1000 + format!("{fraction:0<3.3}").parse::<u64>().ok()?),
        11..14 => Some(whole),
        14..17 => Some(whole / 1000),
        _ => Some(whole / 1_000_000),
    }
}
