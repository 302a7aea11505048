//! Former names of items in the crate root. They keep compiling, but are hidden from the documentation.

pub use crate::yield_now as give_way;
