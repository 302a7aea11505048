//! The tables whose rows may be evicted from memory, and the operations on all of them. Both are generated from the
//! declarations in `row/tables.rs`.
//!
//! Invariants: every call is static. Storing a row under the key of another kind of row is a bug, and panics.

use std::hash::Hash;
use std::sync::Arc;

use logstore::id::*;

use super::digest::{assert_digest_tags_differ, digest_rows, digest_unless_in_memory};
use super::memory::{assert_shares_fill_cache, share_of_cache};
use super::row::Row;
use crate::row::*;
use crate::table::{Sharded, Table, Weigh};

/// The type of the rows of one table.
pub(in crate::state) trait TableRow: Clone + Weigh {
    /// The row's key within its table: the one field of its [`Key`], or a tuple of the fields.
    type Id: Clone + Hash + Ord;

    fn key(id: Self::Id) -> Key;

    /// The content of `row`, if it is a row of this table.
    fn of(row: &Row) -> Option<&Self>;
}

/// A [`TableRow::Id`] from the fields of a key, as a value, pattern or type. With `&`, a reference from references.
macro_rules! id {
    (& $field:ident) => { $field };
    (& $($field:ident)+) => { &($(*$field),+) };
    ($field:tt) => { $field };
    ($($field:tt)+) => { ($($field),+) };
}

macro_rules! define_tables {
    ($(
        $name:ident $variant:ident $row:ident $attributes:tt [$($field:ident: $type:ty),+]
        [$digest:literal $cache:literal $parts:literal]
    )*) => {
        const _: () = assert_digest_tags_differ(&[$($digest),*]);
        const _: () = assert_shares_fill_cache(0 $(+ $cache)*);

        pub(in crate::state) struct Tables {
            $(pub $name: Table<id!($($type)+), $row>,)*
        }

        /// The rows of each table that changed between two `Seal` commands.
        #[derive(Clone, Debug)]
        pub(super) struct FrozenTables {
            $(pub $name: Arc<Sharded<id!($($type)+), $row>>,)*
        }

        $(impl TableRow for $row {
            type Id = id!($($type)+);

            #[inline]
            fn key(id!($($field)+): Self::Id) -> Key {
                Key::$variant($($field),+)
            }

            #[inline]
            fn of(row: &Row) -> Option<&Self> {
                if let Row::$variant(row) = row { Some(row) } else { None }
            }
        })*

        /// Each of these calls the method of [`Table`] with the same name, on every table.
        impl Tables {
            pub fn new() -> Tables {
                Tables { $($name: Table::new($parts),)* }
            }

            pub fn keep_at_most(&mut self, bytes: usize) {
                $(self.$name.keep_at_most(share_of_cache(bytes, $cache));)*
            }

            pub fn memory_bytes(&self) -> (usize, usize) {
                let each = [$(self.$name.memory_bytes()),*];
                (each.iter().map(|(written, _)| written).sum(), each.iter().map(|(_, all)| all).sum())
            }

            #[inline]
            pub fn has_evicted(&self) -> bool {
                $(self.$name.has_evicted())||*
            }

            pub fn freeze(&mut self) {
                $(self.$name.freeze();)*
            }

            pub(super) fn frozen(&self, age: usize) -> Option<FrozenTables> {
                Some(FrozenTables { $($name: self.$name.frozen(age)?,)* })
            }

            #[inline]
            pub fn fold_step(&mut self, kept: usize) {
                $(self.$name.fold_step(kept);)*
            }

            /// The largest number of frozen layers in any table.
            #[inline]
            pub fn frozen_count(&self) -> usize {
                [$(self.$name.frozen_count()),*].into_iter().max().unwrap_or_default()
            }
        }

        /// Operations on the table that a key belongs to.
        impl Tables {
            /// Whether the key belongs to a table that neither has its row in memory nor knows that there is none.
            #[inline]
            pub fn lacks(&self, key: &Key) -> bool {
                match key {
                    $(Key::$variant($($field),+) => self.$name.get_in_memory(id!(& $($field)+)).is_none(),)*
                    _ => false,
                }
            }

            /// A copy of what [`Table::get_in_memory`] finds.
            pub fn copy_from_memory(&self, key: &Key) -> Option<Option<Row>> {
                match key {
                    $(Key::$variant($($field),+) => {
                        Some(self.$name.get_in_memory(id!(& $($field)+))?.cloned().map(Row::$variant))
                    })*
                    _ => None,
                }
            }

            pub fn insert(&mut self, key: Key, row: Row) {
                match (key, row) {
                    $((Key::$variant($($field),+), Row::$variant(row)) => self.$name.insert(id!($($field)+), row),)*
                    (key, row) => wrong_row(&key, &row),
                }
            }

            pub fn insert_into_base(&mut self, key: Key, row: Row) {
                match (key, row) {
                    $((Key::$variant($($field),+), Row::$variant(row)) => {
                        self.$name.insert_into_base(id!($($field)+), row);
                    })*
                    (key, row) => wrong_row(&key, &row),
                }
            }

            #[inline]
            pub fn load(&mut self, key: Key, row: Option<Row>) {
                match (key, row) {
                    $((Key::$variant($($field),+), None) => self.$name.load(id!($($field)+), None),)*
                    $((Key::$variant($($field),+), Some(Row::$variant(row))) => {
                        self.$name.load(id!($($field)+), Some(row));
                    })*
                    (_, None) => {}
                    (key, Some(row)) => wrong_row(&key, &row),
                }
            }

            #[inline]
            pub fn unload(&mut self, key: &Key) {
                match key {
                    $(Key::$variant($($field),+) => self.$name.unload(id!(& $($field)+)),)*
                    _ => {}
                }
            }
        }

        /// The tables' terms of the state digest.
        impl Tables {
            pub fn digest(&self) -> u128 {
                0u128 $(.wrapping_add(digest_rows($digest, self.$name.iter())))*
            }

            pub fn digest_of_unsealed_rows(&self) -> u128 {
                0u128 $(.wrapping_add(digest_rows($digest, self.$name.unsealed())))*
            }

            /// The term of a row that was read from disk. It is 0 if memory has a newer version of the row, or if the
            /// row belongs to no table.
            pub fn digest_of_sealed_row(&self, key: &Key, row: &Row) -> u128 {
                match (key, row) {
                    $((Key::$variant($($field),+), Row::$variant(row)) => {
                        digest_unless_in_memory($digest, &self.$name, id!(& $($field)+), row)
                    })*
                    _ => 0,
                }
            }
        }
    };
}
with_tables!(define_tables);

#[cold]
fn wrong_row(key: &Key, row: &Row) -> ! {
    panic!("the type of row {row:?} does not match key {key:?}")
}
