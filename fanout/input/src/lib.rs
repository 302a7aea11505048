//! The input layer for all text that Skein parses: files, standard input, JSON bodies, and values such as sizes and
//! times. Media and binary bodies do not pass through it. `docs/operations/input.md` lists the forms and the limits.
//!
//! Invariants:
//!
//! - Reading a text gives the same result whichever supported encoding, compression and line ending it uses. If it
//!   cannot be read, the error names the cause. Ambiguous input is never silently guessed at.
//! - Input is read once, from start to end, so it may be a pipe.
//! - Every reader takes a limit, which applies after decompression. Input beyond it fails with
//!   [`std::io::ErrorKind::FileTooLarge`].

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod address;
mod bounded;
mod duration;
#[doc(hidden)]
pub mod external_id;
#[doc(hidden)]
pub mod foreign_hash;
mod lines;
mod path;
pub mod pem;
mod size;
#[doc(hidden)]
pub mod table;
mod text;
mod time;
mod wide;

pub use address::parse_address;
pub use duration::parse_duration;
pub use lines::Lines;
pub use path::{ExpandedPath, expand_home};
pub use size::parse_size;
pub use text::{Text, decode, read_file, read_text, without_bom};
pub use time::{Time, parse_date_or_time, parse_time};
