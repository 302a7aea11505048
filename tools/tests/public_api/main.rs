//! Names every public item of each release, so that this test stops compiling when one is removed, renamed or moved
//! without a re-export.
//!
//! `level_1.rs` has the server crates of release 0.1.0: every path and enum variant, and the named fields, constants and
//! non-generic methods of non-generic types. For the client crates, `compat/write_public_api.py` writes one list for
//! each release. No list is ever edited.

#![allow(unused_imports, deprecated)]

mod client;

macro_rules! fields {
    ($owner:ty: $($field:ident)+) => {
        const _: fn(&$owner) = |owner| { $(let _ = &owner.$field;)+ };
    };
}

macro_rules! members {
    ($owner:ty: $($member:ident)+) => {
        const _: fn() = || { $(let _ = <$owner>::$member;)+ };
    };
}

include!("level_1.rs");
