//! Unicode rules for user-supplied text: when two texts are equal, and which texts are safe to display.
//!
//! | Text | Equal regardless of | Guide |
//! |---|---|---|
//! | passwords | composition, the kind of space, emoji presentation | RFC 8265, `OpaqueString` |
//! | tags | composition, width and other compatibility forms, invisible characters | RFC 8266 |
//! | names | the same, and case and the number of spaces | RFC 8265 and 8266, with full case folding |
//!
//! Reactions are compared inside the state machine, which uses no Unicode tables: see `sequencer::state::Reaction`.

mod compare;
mod escape;
mod invisible;

pub use compare::{fold_name, normalize_password};
pub(crate) use compare::{normalized_tag_chars, visible_chars};
pub use escape::{escape_output, escape_value, is_terminal_control};
pub(crate) use invisible::{has_only_needed_invisibles, is_safe_to_display};
