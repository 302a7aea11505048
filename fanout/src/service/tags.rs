//! The tags that a user gives to contacts.
//!
//! Invariant: tags that differ only in their Unicode representation are the same tag. A contact can have that tag only
//! once, and a filter matches any of its stored forms.

use std::collections::BTreeMap;

use sequencer::state::Contact;
use unicode_normalization::UnicodeNormalization;

use crate::text::{is_safe_to_display, normalized_tag_chars};
use crate::{Code, RequestError};

/// A filter that matches one contact tag, whatever its Unicode representation.
pub(super) struct TagFilter(String);

impl TagFilter {
    pub(super) fn new(tag: &str) -> TagFilter {
        TagFilter(normalized_tag_chars(tag.trim()).collect())
    }

    pub(super) fn matches(&self, stored: &str) -> bool {
        if stored.is_ascii() { stored == self.0 } else { normalized_tag_chars(stored).eq(self.0.chars()) }
    }
}

/// Validates tags and returns them as they are stored: trimmed, NFC-normalized, deduplicated and sorted.
pub(super) fn normalize_tags(tags: &[String]) -> Result<Vec<String>, RequestError> {
    let most = Contact::TAGS_MAX;
    let mut distinct = BTreeMap::<String, &str>::new();
    for tag in tags.iter().map(|tag| tag.trim()) {
        distinct.entry(normalized_tag_chars(tag).collect()).or_insert(tag);
        if distinct.len() > most {
            return Err(RequestError::new(Code::TooMany, format!("too many tags: at most {most}")));
        }
    }
    let mut stored = distinct.into_values().map(normalize_tag).collect::<Result<Vec<_>, _>>()?;
    stored.sort_unstable();
    Ok(stored)
}

fn normalize_tag(given: &str) -> Result<String, RequestError> {
    let most = Contact::TAG_BYTES_MAX;
    // Unicode normalization (NFC) makes a few letters take more bytes. If normalizing would put a tag over the length
    // limit, store the tag as given.
    let tag = Some(given.nfc().collect::<String>()).filter(|tag| tag.len() <= most).unwrap_or_else(|| given.to_owned());
    if tag.len() > most {
        return Err(RequestError::new(Code::TooLong, format!("a tag is too long: at most {most} bytes")));
    }
    if tag.is_empty() || !is_safe_to_display(&tag) {
        return Err(RequestError::new(Code::BadField, "tags: a tag must not be empty or contain invisible characters"));
    }
    Ok(tag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_matches_a_tag_stored_in_decomposed_unicode_form() {
        assert!(TagFilter::new("caf\u{e9}").matches("cafe\u{301}"));
        assert!(!TagFilter::new("cafe").matches("cafe\u{301}"));
    }

    #[test]
    fn a_tag_is_accepted_if_its_nfc_or_original_form_is_within_the_length_limit() {
        assert_eq!(normalize_tag(&"e\u{301}".repeat(16)), Ok("\u{e9}".repeat(16)));
        assert_eq!(normalize_tag(&"\u{95b}".repeat(10)), Ok("\u{95b}".repeat(10)));
        assert_eq!(normalize_tag(&"\u{e9}".repeat(17)).unwrap_err().code, Code::TooLong);
    }
}
