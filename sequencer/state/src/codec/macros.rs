//! Macros that generate a type's encoder and decoder from one list of its fields, along with the format level (storage
//! format version) that the type requires.
//!
//! A layout lists a type's fields in their stored order. By default, a field is encoded by its type's
//! [`Field`](super::Field) implementation. To override that, follow the field's name with a colon and a
//! [`Format`](super::Format). The compiler rejects a layout that omits a field or a variant.

use super::{Fields, Malformed, Sink};
use crate::Level;

/// Generates a struct's binary encoder and decoder (its [`Field`](super::Field) implementation) from a list of its
/// fields, for example `layout!(Token { provider, token });`
#[doc(hidden)]
#[macro_export]
macro_rules! layout {
    ($name:ident { $($field:ident $(: $format:expr)?),* $(,)? }) => {
        const _: () = {
            use $crate::codec::{Field, Fields, Format, Malformed, Sink, format_of};

            impl Field for $name {
                fn write_to(&self, out: &mut impl Sink) {
                    $(Format::write(format_of!($($format)?), &self.$field, out);)*
                }

                fn read_from(f: &mut Fields<'_>) -> ::std::result::Result<Self, Malformed> {
                    Ok(Self { $($field: Format::read(format_of!($($format)?), f)?),* })
                }

                fn min_level(&self) -> $crate::Level {
                    $crate::Level::FIRST $(.max(Format::min_level(format_of!($($format)?), &self.$field)))*
                }
            }
        };
    };
}

/// Implements [`Tagged`] for a type with several layouts, each identified by a tag byte.
///
/// ```text
/// layouts! {
///     Step, unknown "a known step";    // with `unknown`, the type is also a `Field`: its tag, then its fields
///     since FIRST {                    // the format level that introduced these layouts
///         1 => Step::Start(name);
///         2 => Step::Stop { at, by: Implied(None) } if by.is_none();    // the first layout that matches is written
///         3 => Step::Stop { at, by: Present };
///     }
///     nested Other(OtherStep);         // a variant that is stored with the tags of its own `Tagged` type
/// }
/// ```
#[doc(hidden)]
#[macro_export]
macro_rules! layouts {
    (
        $name:ident $(, unknown $unknown:literal)?;
        $(since $level:ident { $(
            $tag:literal => $($path:ident)::+
                $({ $($field:ident $(: $format:expr)?),* $(,)? })? $(($only:ident $(: $only_format:expr)?))?
                $(if $guard:expr)?;
        )* })+
        $(nested $variant:ident($inner:ty);)*
    ) => {
        const _: () = {
            #[allow(unused_imports)]
            use $crate::codec::{Fields, Format, Malformed, Sink, TagSet, Tagged, format_of};

            impl Tagged for $name {
                const TAGS: TagSet = TagSet::new(&[$($($tag,)*)+]) $(.union(<$inner as Tagged>::TAGS))*;

                #[allow(unused_variables)]
                fn tag(&self) -> u8 {
                    match self {
                        $($($($path)::+ $({ $($field),* })? $(($only))? $(if $guard)? => $tag,)*)+
                        $(Self::$variant(inner) => Tagged::tag(inner),)*
                    }
                }

                #[allow(unused_variables)]
                fn write_layout(&self, out: &mut impl Sink) {
                    match self {
                        $($($($path)::+ $({ $($field),* })? $(($only))? $(if $guard)? => {
                            $($(Format::write(format_of!($($format)?), $field, out);)*)?
                            $(Format::write(format_of!($($only_format)?), $only, out);)?
                        })*)+
                        $(Self::$variant(inner) => Tagged::write_layout(inner, out),)*
                    }
                }

                #[allow(unused_variables)]
                fn read_layout(tag: u8, f: &mut Fields<'_>) -> ::std::result::Result<Option<Self>, Malformed> {
                    match tag {
                        $($($tag => {
                            $($(let $field = Format::read(format_of!($($format)?), f)?;)*)?
                            $(let $only = Format::read(format_of!($($only_format)?), f)?;)?
                            Ok(Some($($path)::+ $({ $($field),* })? $(($only))?))
                        })*)+
                        $(_ if <$inner as Tagged>::TAGS.contains(tag) => {
                            Ok(<$inner as Tagged>::read_layout(tag, f)?.map(Self::$variant))
                        })*
                        _ => Ok(None),
                    }
                }

                fn layout_level(&self) -> $crate::Level {
                    match self {
                        $($($($path)::+ $({ $($field),* })? $(($only))? $(if $guard)? => $crate::Level::$level
                            $($(.max(Format::min_level(format_of!($($format)?), $field)))*)?
                            $(.max(Format::min_level(format_of!($($only_format)?), $only)))?,
                        )*)+
                        $(Self::$variant(inner) => Tagged::layout_level(inner),)*
                    }
                }
            }

            // Fails to compile if a tag is used twice.
            const _: TagSet = <$name as Tagged>::TAGS;

            $(impl $crate::codec::Field for $name {
                fn write_to(&self, out: &mut impl Sink) {
                    out.u8(self.tag());
                    self.write_layout(out);
                }

                fn read_from(f: &mut Fields<'_>) -> ::std::result::Result<Self, Malformed> {
                    Self::read_layout(f.u8()?, f)?.map_or_else(|| f.expected($unknown), Ok)
                }

                fn min_level(&self) -> $crate::Level {
                    self.layout_level()
                }
            })?
        };
    };
}

/// Chooses how a field is encoded: expands to the format that the layout gives for the field, or else to
/// [`DefaultEncoding`](super::Plain).
#[doc(hidden)]
#[macro_export]
macro_rules! format_of {
    () => {
        $crate::codec::DefaultEncoding
    };
    ($format:expr) => {
        $format
    };
}

pub use {format_of, layout, layouts};

/// A type with several layouts, each identified by a tag byte. A command's tag is its kind. Implemented by `layouts!`.
pub trait Tagged: Sized {
    /// The set of tag bytes that this type uses, one for each of its layouts (encodings).
    const TAGS: TagSet;

    /// The tag of this value's layout.
    fn tag(&self) -> u8;

    /// Writes the fields, without the tag.
    fn write_layout(&self, out: &mut impl Sink);

    /// Reads the fields of the layout with this tag. `None` if there is no such layout.
    fn read_layout(tag: u8, f: &mut Fields<'_>) -> Result<Option<Self>, Malformed>;

    /// The highest format level required by this value's layout or by any of its fields.
    fn layout_level(&self) -> Level;
}

impl<T: Tagged> Tagged for Box<T> {
    const TAGS: TagSet = T::TAGS;

    fn tag(&self) -> u8 {
        T::tag(self)
    }

    fn write_layout(&self, out: &mut impl Sink) {
        T::write_layout(self, out);
    }

    fn read_layout(tag: u8, f: &mut Fields<'_>) -> Result<Option<Self>, Malformed> {
        Ok(T::read_layout(tag, f)?.map(Box::new))
    }

    fn layout_level(&self) -> Level {
        T::layout_level(self)
    }
}

/// A set of tag bytes, built at compile time.
#[derive(Clone, Copy)]
pub struct TagSet([u128; 2]);

impl TagSet {
    /// Creates a set of the given tags. Panics if a tag is repeated.
    pub const fn new(tags: &[u8]) -> TagSet {
        let (mut set, mut unread) = (TagSet([0; 2]), tags);
        while let [tag, rest @ ..] = unread {
            let mut bits = [0; 2];
            bits[*tag as usize / 128] = 1 << (*tag % 128);
            set = set.union(TagSet(bits));
            unread = rest;
        }
        set
    }

    /// Returns the union of two sets. Panics if a tag is in both.
    pub const fn union(self, other: TagSet) -> TagSet {
        let (TagSet([a0, a1]), TagSet([b0, b1])) = (self, other);
        assert!(a0 & b0 == 0 && a1 & b1 == 0, "two encoding layouts have the same tag byte");
        TagSet([a0 | b0, a1 | b1])
    }

    /// Whether the set contains the tag byte `tag`.
    pub fn contains(self, tag: u8) -> bool {
        (self.0[usize::from(tag) / 128] >> (tag % 128)) & 1 == 1
    }
}
