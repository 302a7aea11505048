//! Fuzz targets for the parsers that Skein implements itself. `.ci/run fuzz` builds and runs them.
//!
//! Each module has `check`, which panics if an input breaks a parser's invariants, and `seeds`, which generates valid
//! inputs to start from. `seeds` panics if the parser refuses one, so that a target cannot silently stop reaching it.

pub mod client_frames;
pub mod import_lines;
pub mod journal_block;
pub mod json_mapping;
#[cfg(feature = "keys")]
pub mod member_input;
pub mod peer_frames;
pub mod segment;

// Include the export format's source files directly. The `tools` crate is not used as a dependency, because it is a
// binary that depends on the whole server.
#[allow(dead_code, unused_imports, reason = "only the reading half is used here")]
#[path = "../../../tools/src/data/jsonl/mod.rs"]
mod jsonl;

use std::path::Path;

/// Writes a target's seeds into the directory that `FUZZ_CORPUS` names, if it is set. Call it before libFuzzer reads
/// the corpus.
pub fn write_seeds(seeds: fn() -> Vec<Vec<u8>>) {
    let Some(corpus) = std::env::var_os("FUZZ_CORPUS") else { return };
    for (number, seed) in seeds().iter().enumerate() {
        std::fs::write(Path::new(&corpus).join(format!("seed-{number}")), seed).expect("the corpus is writable");
    }
}
