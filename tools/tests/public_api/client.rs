//! The API of `skein-ids`, `skein-model`, `skein-protocol` and `skein-client`, with all features.
//!
//! The lists cover paths, signatures, the types of fields and constants, variants, trait implementations, what a trait
//! requires, and that futures are `Send`. Nothing here is called, so it is only type-checked.
//!
//! From 0.3.0, they also have a full match of each enum and a literal of each struct whose fields are all public, unless
//! the type is `non_exhaustive` or generated from `client.proto`. A new variant or field breaks these, as it would break
//! a user's program.

#![allow(dead_code, forgetting_copy_types, forgetting_references, clippy::all)]

use std::marker::PhantomData;
use std::mem::forget;

macro_rules! constant {
    ($($path:ident)::+: $type:ty) => { const _: () = { fn f() { let _: $type = $($path)::+; } }; };
    (<$owner:ty>::$name:ident: $type:ty) => { const _: () = { fn f() { let _: $type = <$owner>::$name; } }; };
}

macro_rules! same_type {
    ($one:ty, $other:ty) => {
        const _: PhantomData<$one> = PhantomData::<$other>;
    };
}

macro_rules! typed_fields {
    ($([$($generics:tt)+])? $owner:path { $($field:tt: $type:ty),+ }) => {
        const _: () = {
            fn f $($($generics)+)? (owner: &$owner) { $(let _: *const $type = &raw const owner.$field;)+ }
        };
    };
}

macro_rules! variant {
    ($($path:ident)::+ { $($field:tt: $type:ty),+ }) => {
        const _: () = { fn f() { let _ = $($path)::+ { $($field: any::<$type>()),+ }; } };
    };
}

macro_rules! implements {
    ([$($generics:tt)*] [$($clauses:tt)*] $owner:ty: $($bounds:tt)+) => {
        const _: () = { fn f $($generics)* (owner: $owner) -> impl $($bounds)+ $($clauses)* { owner } };
    };
    ($owner:ty: $($bounds:tt)+) => { const _: () = { fn f() where $owner: $($bounds)+ {} }; };
}

fn any<T>() -> T {
    unreachable!()
}

fn sendable<F: Send>(future: F) -> F {
    future
}

include!("client_0_2.rs");
include!("client_0_3.rs");
