//! Prevents two accounts from having names that look alike, by comparing the names' Unicode confusable skeletons (their
//! look-alike forms).
//!
//! `alice`, `ALICE` and a Cyrillic `аӀісе` all look like `Alice`, so they share one skeleton (look-alike form). A
//! skeleton is computed by applying Unicode's confusables table (UTS #39) to the lowercased NFKC form of a name, as in
//! RFC 8265. A new account also reserves the skeleton of its fully case-folded name, so that `Straße` and `STRASSE`
//! collide. Older accounts did not reserve this second skeleton. To find them, a lookup also tries the skeletons of the
//! other spellings that their names could have.
//!
//! Invariant: an account is found by the skeleton (the look-alike form of its name) that it reserved at creation. The
//! stored skeleton never changes, but the confusables table from which skeletons are computed changes between Unicode
//! versions. The crate that provides the table is therefore pinned. After an upgrade of that crate, lookups must try
//! both the old and the new skeleton.

use sequencer::Level;
use unicode_normalization::UnicodeNormalization;
use unicode_security::skeleton;

use crate::text::{fold_name, visible_chars};

/// Maximum number of occurrences of `ss` in a name that are also looked up with the German spelling `ß`. Each
/// occurrence doubles the number of keys to look up.
const ESZETT_SUBSTITUTIONS_MAX: usize = 3;

/// How closely a name matches an account's name. A closer match compares as smaller.
///
/// Two accounts created under older rules may have names that now count as equal. The closest match wins, so each
/// account is still found by its own spelling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum NameMatch {
    /// The two names are identical, character for character.
    Exact,
    /// The two names are equal after both are normalized and lowercased.
    Lowercased,
    /// The names are equal after full Unicode case folding, as done by [`fold_name`].
    Folded,
}

impl NameMatch {
    /// Returns how closely two names match, or `None` if they count as different names.
    pub fn of(one: &str, other: &str) -> Option<NameMatch> {
        match () {
            () if one == other => Some(NameMatch::Exact),
            () if lowercased(one) == lowercased(other) => Some(NameMatch::Lowercased),
            () => (fold_name(one) == fold_name(other)).then_some(NameMatch::Folded),
        }
    }
}

/// Returns a name's confusable skeletons (its UTS #39 look-alike forms), or an empty list if the name is its own
/// skeleton.
///
/// The first look-alike form is made from the lowercased name, and is the main key that the account reserves. A second
/// form is needed if the name in its original case resembles a different name, as `Ian` resembles `lan`.
pub fn confusable_skeletons(name: &str) -> Vec<String> {
    let as_given: String = skeleton(name).collect();
    let mut looks = vec![primary_lookalike_form(name), lowercase_lookalike_key(&as_given)];
    looks.dedup();
    if looks == [name] { Vec::new() } else { looks }
}

/// Whether two names are equal, ignoring case and encoding.
pub fn is_same_name(one: &str, other: &str) -> bool {
    NameMatch::of(one, other).is_some()
}

/// The name table keys under which an account with this name, in any spelling, may be stored.
pub fn name_keys(name: &str) -> Vec<String> {
    let mut keys = lookalike_keys_to_claim(name, Level::FIRST);
    let older = lowercase_spellings(&fold_name(name)).into_iter().map(|spelling| primary_lookalike_form(&spelling));
    keys.extend(std::iter::once(name.to_owned()).chain(older));
    dedup_keys(keys)
}

/// Returns the keys that a new account reserves in the table of names: the confusable skeletons (look-alike forms) of
/// its name. Returns an empty list if the only key is the name itself.
///
/// The state machine enforces uniqueness only for the first key, so all nodes must choose the same first key. Older
/// builds choose the skeleton of the lowercased name. From cluster format level 3 those builds can no longer run, so
/// the first key is then the skeleton of the case-folded name.
pub fn lookalike_keys_to_claim(name: &str, level: Level) -> Vec<String> {
    let skeletons_of = |spelling: &str| match confusable_skeletons(spelling) {
        skeletons if skeletons.is_empty() => vec![spelling.to_owned()],
        skeletons => skeletons,
    };
    if name.is_ascii() && !name.contains("  ") && name.trim() == name {
        // The name is ASCII with no extra spaces, so case folding is the same as lowercasing and no further keys are
        // needed.
        return confusable_skeletons(name);
    }
    let mut keys = [skeletons_of(name), skeletons_of(&visible_chars(name).collect::<String>())].concat();
    let position = if level >= Level::THIRD { 0 } else { keys.len() };
    keys.insert(position, primary_lookalike_form(&fold_name(name)));
    let keys = dedup_keys(keys);
    if keys == [name] { Vec::new() } else { keys }
}

/// The usual lowercase spellings of a case-folded name: with a word-final Greek sigma, and with each `ss` written as
/// `ss` or `ß`.
fn lowercase_spellings(folded: &str) -> Vec<String> {
    let usual = folded.replace('σ', "Σ").to_lowercase();
    let pairs = usual.as_bytes().windows(2).enumerate().filter(|(_, pair)| *pair == b"ss");
    let mut spellings = vec![usual.clone()];
    for (at, _) in pairs.take(ESZETT_SUBSTITUTIONS_MAX) {
        // Replacing `ss` with `ß` does not shift the byte offsets, because both are two bytes long in UTF-8.
        let sharpen = |spelling: &String| {
            let rest = spelling.get(at..)?.strip_prefix("ss")?;
            Some(format!("{}ß{rest}", &spelling[..at]))
        };
        let more: Vec<String> = spellings.iter().filter_map(sharpen).collect();
        spellings.extend(more);
    }
    spellings
}

/// Removes duplicate keys, and keeps the remaining keys in their original order.
fn dedup_keys(keys: Vec<String>) -> Vec<String> {
    keys.into_iter().fold(Vec::new(), |mut kept, key| {
        if !kept.contains(&key) {
            kept.push(key);
        }
        kept
    })
}

/// Returns the name's Unicode confusable skeleton (its look-alike form). The mapping is applied twice, because a letter
/// may map to a capital of another script, which must be lowercased and mapped again.
fn primary_lookalike_form(name: &str) -> String {
    lowercase_lookalike_key(&lowercase_lookalike_key(name))
}

fn lowercase_lookalike_key(name: &str) -> String {
    skeleton(&lowercased(name)).collect()
}

fn lowercased(name: &str) -> String {
    let small = name.nfkc().collect::<String>().to_lowercase();
    small.nfkc().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether registering one of the two names prevents registering the other.
    fn names_conflict(one: &str, other: &str) -> bool {
        let all = |name: &str| {
            if confusable_skeletons(name).is_empty() { vec![name.to_owned()] } else { confusable_skeletons(name) }
        };
        all(one).iter().any(|look| all(other).contains(look))
    }

    /// In some of the test pairs, the second name contains Greek or Cyrillic letters.
    #[test]
    fn confusable_names_have_the_same_skeleton() {
        let alike = [
            ("Alice", "alice"),
            ("Alice", "ALICE"),
            ("Alice", "AIice"),
            ("Alice", "а\u{4c0}ісе"),
            ("Paco", "расо"),
            ("Anna", "ΑΝΝΑ"),
            ("Tom", "ТОМ"),
            ("Ian", "lan"),
            ("Bob", "b0b"),
            ("user1", "userl"),
            ("Zoe\u{308}", "ZO\u{cb}"),
        ];
        for (one, other) in alike {
            assert!(names_conflict(one, other) && names_conflict(other, one), "{one} {other}");
        }
    }

    #[test]
    fn visually_distinct_names_do_not_conflict() {
        let others = [("Ella", "Elia"), ("Zoe", "Zoë"), ("Anna", "Анна"), ("Mia", "Nia"), ("王小明", "王小月")];
        for (one, other) in others {
            assert!(!names_conflict(one, other), "{one} {other}");
        }
        let in_uuids: Vec<String> = "0123456789abcdef-".chars().map(String::from).collect();
        for (at, one) in in_uuids.iter().enumerate() {
            assert!(in_uuids[at + 1..].iter().all(|other| !names_conflict(one, other)), "{one}");
        }
    }

    #[test]
    fn the_lookalike_forms_of_names_are_stable_across_releases() {
        for name in ["alice", "ann lee", "user-27", "王小明", "zoe"] {
            assert_eq!(confusable_skeletons(name), Vec::<String>::new(), "{name}");
        }
        let kept: [(&str, &[&str]); 6] = [
            ("Alice", &["alice"]),
            ("ALICE", &["alice", "allce"]),
            ("user-10", &["user-lo"]),
            ("Mia", &["rnia"]),
            ("расо", &["paco"]),
            ("ΑΝΝΑ", &["avva", "anna"]),
        ];
        for (name, looks) in kept {
            assert_eq!(confusable_skeletons(name), looks, "{name}");
        }
    }

    #[test]
    fn a_name_is_the_same_in_any_case_but_not_in_another_script() {
        for (one, other) in [("Alice", "ALICE"), ("ΓΙΩΡΓΟΣ", "γιωργος"), ("Ａnn", "ann"), ("ZO\u{cb}", "zoe\u{308}")]
        {
            assert!(is_same_name(one, other), "{one} {other}");
        }
        for (one, other) in [("Paco", "расо"), ("Ian", "lan"), ("Bob", "b0b")] {
            assert!(!is_same_name(one, other), "{one} {other}");
        }
    }

    #[test]
    fn the_case_folded_lookalike_form_is_a_names_primary_key_from_format_level_3() {
        assert_eq!(lookalike_keys_to_claim("Straße", Level::SECOND), ["straße", "strasse"]);
        assert_eq!(lookalike_keys_to_claim("Straße", Level::THIRD), ["strasse", "straße"]);
        for name in ["ann", "ALICE", "Zoë", "王小明", "расо"] {
            assert_eq!(lookalike_keys_to_claim(name, Level::THIRD), confusable_skeletons(name), "{name}");
        }
    }

    #[test]
    fn a_name_lookup_tries_the_keys_that_older_accounts_reserved() {
        for (older, wanted) in [("Großstraße", "GROSSSTRASSE"), ("Weiß-Hesse", "weiss-hesse"), ("Νίκος", "νίκοσ")]
        {
            assert!(name_keys(wanted).contains(&confusable_skeletons(older)[0]), "{older}");
        }
        assert!(name_keys(&"s".repeat(64)).len() <= 1 << ESZETT_SUBSTITUTIONS_MAX);
    }
}
