//! The normalized forms in which passwords, names and tags are compared.
//!
//! Invariant: password hashes and the keys that reserve account names are computed from these normalized forms, so the
//! forms must never change. Unicode guarantees that normalization is stable, the crate with the case folding table is
//! pinned, and all other character rules are written out here and in `invisible.rs`.

use caseless::Caseless;
use unicode_normalization::UnicodeNormalization;

use super::invisible::is_ignorable;

/// The form in which a password is hashed: NFC, with plain spaces and without emoji presentation selectors. Differences
/// in letter case and character width remain significant.
pub fn normalize_password(password: &str) -> String {
    let chars = password.chars().filter(|c| !matches!(c, '\u{fe0e}' | '\u{fe0f}'));
    chars.map(|c| if is_non_ascii_space(c) { ' ' } else { c }).nfc().collect()
}

/// The form that all spellings of a name share: Unicode's compatibility caseless form, without invisible characters and
/// surplus spaces. It is for comparison, not for display.
pub fn fold_name(name: &str) -> String {
    let folded: String = visible_chars(name).nfd().default_case_fold().nfkd().default_case_fold().nfkc().collect();
    folded.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

/// The normalized characters by which a tag is compared. The comparison is case-sensitive.
pub(crate) fn normalized_tag_chars(tag: &str) -> impl Iterator<Item = char> {
    visible_chars(tag).nfkc()
}

/// Returns the characters of `text`, without the invisible ones that only affect how it is drawn.
pub(crate) fn visible_chars(text: &str) -> impl Iterator<Item = char> {
    text.chars().filter(|c| !is_ignorable(*c))
}

/// Whether this is a non-ASCII space separator (Unicode general category Zs).
fn is_non_ascii_space(c: char) -> bool {
    matches!(c, '\u{a0}' | '\u{1680}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{205f}' | '\u{3000}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_normalization_keeps_case_and_width_but_unifies_unicode_forms() {
        for (typed, hashed) in [
            ("Cafe\u{301}", "Caf\u{e9}"),
            ("\u{1112}\u{1161}\u{11ab}", "\u{d55c}"),
            (" a\u{a0}b\u{3000} ", " a b  "),
            ("i\u{2764}\u{fe0f}u", "i\u{2764}u"),
            ("\u{ff21}\u{df}\u{b2}", "\u{ff21}\u{df}\u{b2}"),
        ] {
            assert_eq!(normalize_password(typed), hashed);
        }
    }

    #[test]
    fn the_folded_forms_of_names_never_change() {
        for (name, folded) in [
            ("Stra\u{df}e", "strasse"),
            ("STRA\u{1e9e}E", "strasse"),
            ("Νίκος", "νίκοσ"),
            ("\u{1fb3}", "\u{3b1}\u{3b9}"),
            ("\u{ff21}nn \u{a0}Lee", "ann lee"),
            ("ZOE\u{308}", "zo\u{eb}"),
            ("علی\u{200c}رضا", "علیرضا"),
            ("\u{2764}\u{fe0f}", "\u{2764}"),
        ] {
            assert_eq!(fold_name(name), folded);
        }
    }

    #[test]
    fn tags_differ_by_case_and_by_flag_emoji_but_not_by_unicode_form() {
        let is_same = |one, other| normalized_tag_chars(one).eq(normalized_tag_chars(other));
        assert!(is_same("caf\u{e9}", "cafe\u{301}") && is_same("\u{2764}", "\u{2764}\u{fe0f}") && is_same("ｶﾞ", "ガ"));
        assert!(!is_same("Work", "work"));
        let england = "🏴\u{e0067}\u{e0062}\u{e0065}\u{e006e}\u{e0067}\u{e007f}";
        assert!(!is_same(england, "🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}"));
    }
}
