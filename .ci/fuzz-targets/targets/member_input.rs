//! Fuzzes [`skein_fuzz::member_input`].

#![no_main]

use skein_fuzz::member_input::{check, seeds};

libfuzzer_sys::fuzz_target!(init: skein_fuzz::write_seeds(seeds), |input: &[u8]| check(input));
