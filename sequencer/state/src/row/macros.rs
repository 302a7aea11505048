//! The macro that declares the kinds of state rows. The declarations are in `tables.rs`.

/// Declares every kind of state row, in ascending order of the tag that begins its stored key.
///
/// ```text
/// tables! {
///     8 => inboxes: Inbox(from: ShardId);     // only a key: the row is always in memory, or only in segments
///     40 => bans: Ban(group: ConversationId, user: UserId) -> BanRow,     // a table, whose rows may be evicted
///         digest 40, cache 1, parts 256, text true;
/// }
/// ```
///
/// | Column | Meaning |
/// |---|---|
/// | `digest` | The table's tag in the state digest. It never changes. A new table uses the tag of its key |
/// | `cache` | Its share of the row cache, in 256ths |
/// | `parts` | The most hash tables in one layer; see [`Table::new`](crate::table::Table::new) |
/// | `text` | Whether its rows may hold text that users wrote, so that an erasure must search them |
///
/// The first field of a table's key determines the shard that stores the row.
///
/// The macro generates `Key` and its encoding, and three macros for the code that depends on this module:
///
/// - `table_key!()` is a pattern for the keys of all tables, so that a match on the other keys stays exhaustive.
/// - `with_tables!(generate)` calls `generate!` with `name Variant RowType [attributes] [fields] [digest cache parts]`
///   for each table.
/// - `with_row_kinds!(generate)` calls `generate!` with the name of each kind of row, in key order.
///
/// The compiler rejects tags that do not ascend, a digest tag that is in use, and shares that do not fill the cache.
macro_rules! tables {
    ($(
        $(#[$attribute:meta])*
        $tag:literal => $name:ident: $variant:ident $(($($field:ident: $type:ty),+))?
        $(-> $row:ident, digest $digest:literal, cache $cache:literal, parts $parts:literal, text $text:literal)?;
    )*) => {
        /// The key of one state row.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Key {
            $($(#[$attribute])* $variant $(($($type),+))?,)*
        }

        /// The first byte of a stored key.
        #[repr(u8)]
        pub(super) enum Tag {
            $($variant = $tag,)*
        }

        const _: () = $crate::row::macros::assert_tags_ascend(&[$($tag),*]);

        impl Key {
            #[inline]
            pub(super) fn put_tag_and_fields(&self, out: &mut BytesMut) {
                match self {
                    $(Key::$variant $(($($field),+))? => {
                        out.put_u8(Tag::$variant as u8);
                        $($(KeyField::put($field, out);)+)?
                    })*
                }
            }

            #[inline]
            pub(super) fn read_tag_and_fields(f: &mut Fields<'_>) -> Result<Key, Malformed> {
                match f.u8()? {
                    $($tag => Ok(Key::$variant $(($(<$type as KeyField>::read(f)?),+))?),)*
                    _ => Err(Malformed { offset: 0, what: "a known table tag at the start of the row key" }),
                }
            }
        }

        macro_rules! with_row_kinds {
            ($generate:ident) => { $generate! { $($name)* } };
        }
        pub(crate) use with_row_kinds;

        tables! { @only_tables $(
            $name $variant [$(#[$attribute])*] [$($($field: $type),+)?] $($row $text [$digest $cache $parts])?;
        )* }
    };

    // Each list is now one token tree, so it can be repeated inside the optional part that only a table has.
    (@only_tables $($name:ident $variant:ident $attributes:tt $fields:tt $($row:ident $text:tt $numbers:tt)?;)*) => {
        tables! { @keys $($($variant $text;)?)* }

        macro_rules! with_tables {
            ($generate:ident) => { $generate! { $($($name $variant $row $attributes $fields $numbers)?)* } };
        }
        pub(crate) use with_tables;
    };

    (@keys $($variant:ident $text:tt;)*) => {
        macro_rules! table_key {
            () => { $($crate::row::Key::$variant(..))|* };
        }
        pub(crate) use table_key;

        impl Key {
            /// The bucket of a table's row. `None` for other keys.
            #[inline]
            pub(super) fn table_bucket(&self) -> Option<Bucket> {
                match self {
                    $(Key::$variant(first, ..) => Some(first.home_bucket()),)*
                    _ => None,
                }
            }

            pub(super) fn table_holds_text(&self) -> bool {
                match self {
                    $(Key::$variant(..) => $text,)*
                    _ => false,
                }
            }
        }
    };
}
pub(super) use tables;

pub(super) const fn assert_tags_ascend(tags: &[u8]) {
    let mut at = 1;
    while at < tags.len() {
        assert!(tags[at - 1] < tags[at], "the tags in `tables!` must ascend, so that keys sort as their bytes do");
        at += 1;
    }
}

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "must ascend")]
    fn tags_out_of_order_are_rejected() {
        super::assert_tags_ascend(&[1, 3, 2]);
    }
}
