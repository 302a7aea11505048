//! Integration tests of the state machine, and of the encodings of its commands and rows.

#![allow(clippy::unwrap_used)]

mod codec;
mod refusals;
mod state;
