//! Decides which invisible Unicode characters are accepted in a text. Some are needed for correct spelling.
//!
//! Invariant: line breaks, other control characters, and direction overrides, embeddings and isolates are never
//! accepted. Any other invisible character is accepted only next to text that it can affect.

use icu_properties::props::{
    BidiClass, BinaryProperty, EnumeratedProperty, ExtendedPictographic, GeneralCategory, GeneralCategoryGroup,
    IndicSyllabicCategory, JoiningType, Script,
};

/// Whether a name is safe to display: it has no line breaks, text direction overrides or stray invisible characters
/// that could disguise it.
pub(crate) fn is_safe_to_display(text: &str) -> bool {
    !text.chars().any(char::is_control)
        && find_invisible_chars(text).all(|found| found.is_needed_in_context() || found.modifies_previous_char())
}

/// Whether every invisible character in the text is needed for correct spelling. Account names must pass this check,
/// which is stricter than the one for displayed names.
pub(crate) fn has_only_needed_invisibles(text: &str) -> bool {
    find_invisible_chars(text).all(|found| found.is_needed_in_context())
}

/// Whether text comparisons skip this character. Emoji tag characters are not skipped, because they distinguish one
/// flag emoji from another.
pub(super) fn is_ignorable(c: char) -> bool {
    is_invisible(c) && !is_emoji_tag(c)
}

/// An invisible character and its surroundings.
struct InvisibleChar {
    character: char,
    /// The last character before the invisible one that is neither invisible nor a combining mark. A space if there is
    /// none.
    base: char,
    /// The character that follows the invisible character being checked, or a space if the text ends there.
    next: char,
    /// Whether the text has a right-to-left letter anywhere.
    has_right_to_left: bool,
    /// Whether the invisible character follows an ASCII character or the start of the text, ignoring other invisible
    /// characters in between.
    follows_ascii: bool,
}

fn find_invisible_chars(text: &str) -> impl Iterator<Item = InvisibleChar> {
    let has_right_to_left = text.chars().any(is_right_to_left);
    let (mut base, mut follows_ascii) = (' ', true);
    text.chars().zip(text.chars().skip(1).chain([' '])).filter_map(move |(character, next)| {
        if is_invisible(character) {
            return Some(InvisibleChar { character, base, next, has_right_to_left, follows_ascii });
        }
        follows_ascii = character.is_ascii();
        if !GeneralCategoryGroup::Mark.contains(GeneralCategory::for_char(character)) {
            base = character;
        }
        None
    })
}

impl InvisibleChar {
    /// Whether this invisible character is legitimately needed here, by the writing system of the surrounding text or
    /// by an emoji sequence.
    fn is_needed_in_context(&self) -> bool {
        let (base, next, script) = (self.base, self.next, Script::for_char(self.base));
        match self.character {
            '\u{200d}' if is_emoji(base) && is_emoji(next) => true,
            // In Persian, a zero-width non-joiner also separates a suffix from a Latin word or a number, so check the
            // next character too.
            '\u{200c}' | '\u{200d}' => is_joiner_sensitive_letter(base) || is_joiner_sensitive_letter(next),
            '\u{200e}' | '\u{200f}' | '\u{61c}' => self.has_right_to_left,
            '\u{180b}'..='\u{180f}' => script == Script::Mongolian,
            // Allow a zero-width space in these scripts: they have no spaces between words, and their keyboards offer
            // it.
            '\u{200b}' => [Script::Khmer, Script::Lao, Script::Myanmar, Script::Thai].contains(&script),
            // In Hebrew, the combining grapheme joiner keeps two vowel marks in order.
            '\u{34f}' => script == Script::Hebrew,
            c if is_variation_selector(c) => {
                is_emoji(base) || next == '\u{20e3}' || [Script::Han, Script::Myanmar].contains(&script)
            }
            _ => false,
        }
    }

    /// Whether the invisible character can modify the character before it, as a joiner or variation selector does. Such
    /// a character is allowed in all text except account names.
    fn modifies_previous_char(&self) -> bool {
        match self.character {
            '\u{200c}' | '\u{200d}' => !self.follows_ascii,
            c if is_variation_selector(c) => !self.follows_ascii || "0123456789#*".contains(self.base),
            c => is_emoji_tag(c) && self.base == '\u{1f3f4}',
        }
    }
}

/// Whether this is a direction mark, joiner, filler, variation selector or tag character. These can make different
/// names look identical.
fn is_invisible(c: char) -> bool {
    matches!(c,
        '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}'
        | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{2800}' | '\u{3164}'
        | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' | '\u{ffa0}' | '\u{fff0}'..='\u{fffb}' | '\u{1bca0}'..='\u{1bca3}'
        | '\u{1d173}'..='\u{1d17a}' | '\u{e0000}'..='\u{e0fff}')
}

fn is_variation_selector(c: char) -> bool {
    matches!(c, '\u{fe00}'..='\u{fe0f}' | '\u{e0100}'..='\u{e01ef}')
}

/// Whether this is an emoji tag character. These encode the region in the flag emoji of a country's subdivision.
fn is_emoji_tag(c: char) -> bool {
    matches!(c, '\u{e0020}'..='\u{e007f}')
}

/// Whether this is an emoji pictograph or a skin tone modifier.
fn is_emoji(c: char) -> bool {
    ExtendedPictographic::for_char(c) || matches!(c, '\u{1f3fb}'..='\u{1f3ff}')
}

/// Whether this is a letter of a cursive or Indic script. A zero-width joiner can change the shape of such a letter.
fn is_joiner_sensitive_letter(c: char) -> bool {
    let is_cursive = [JoiningType::DualJoining, JoiningType::RightJoining].contains(&JoiningType::for_char(c));
    c.is_alphabetic() && (is_cursive || IndicSyllabicCategory::for_char(c) != IndicSyllabicCategory::Other)
}

fn is_right_to_left(c: char) -> bool {
    c.is_alphabetic() && [BidiClass::RightToLeft, BidiClass::ArabicLetter].contains(&BidiClass::for_char(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn correct_spelling_is_accepted_in_every_script() {
        for text in [
            "علی\u{200c}رضا",
            "PDF\u{200c}ها",
            "\u{dc1}\u{dca}\u{200d}\u{dbb}\u{dd3}",
            "\u{d28}\u{d4d}\u{200d}",
            "קבוצה\u{200f} (1)",
            "\u{200f}מסמך.pdf",
            "C++\u{200e} بالعربية",
            "\u{5dc}\u{5b7}\u{34f}\u{5b4}\u{5dd}",
            "\u{182c}\u{1820}\u{1837}\u{180e}\u{1820}",
            "\u{1820}\u{180b}",
            "\u{1780}\u{17b6}\u{200b}\u{1781}",
            "葛\u{e0100}城",
            "\u{2764}\u{fe0f}\u{200d}🔥",
            "👩🏽\u{200d}🚀",
            "1\u{fe0f}\u{20e3}",
        ] {
            assert!(has_only_needed_invisibles(text) && is_safe_to_display(text), "{text:?}");
        }
    }

    #[test]
    fn invisible_characters_are_refused_where_spelling_does_not_need_them() {
        for text in
            ["a\u{200c}b", "ann\u{200f}", "\u{200f}", "\u{61c}", "a\u{180e}", "a\u{200b}b", "א\u{202e}ב", "א\u{2067}ב"]
        {
            assert!(!has_only_needed_invisibles(text) && !is_safe_to_display(text), "{text:?}");
        }
    }

    #[test]
    fn account_names_allow_fewer_invisible_characters_than_displayed_names() {
        for text in ["Ан\u{200d}на", "Zoe\u{308}\u{200c}", "\u{e9}\u{fe0f}", "🏴\u{e0067}\u{e007f}"] {
            assert!(is_safe_to_display(text) && !has_only_needed_invisibles(text), "{text:?}");
        }
    }
}
