//! Names every public item of each release, so that this test stops compiling when one is removed, renamed or moved
//! without a re-export.
//!
//! `compat/write_public_api.py` writes one file for each release, which is never edited. It covers every path and enum
//! variant, and the named fields, constants and non-generic methods of non-generic types.

#![allow(unused_imports, deprecated)]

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
