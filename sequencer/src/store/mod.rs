//! Storage of state rows: in-memory overlay generations above the sealed rows, and the prefetch stage that loads rows
//! before apply.

mod ahead;
mod brought;
pub mod cache;
mod kept;
mod overlay;
mod prefetch;
mod sealed;
mod sharded;
mod source;
mod weigh;

pub use ahead::ask_for_lines;
pub(crate) use ahead::{Sought, ask_for, ask_for_all};
pub use overlay::Table;
pub(crate) use overlay::parts_to_fold;
pub use prefetch::{LoadJob, Loaded, Prefetch};
pub use sealed::{RawScanned, SealedRows};
pub(crate) use sharded::{Sharded, class_of};
pub use source::{NothingSealed, Row, Scanned, StateSource};
pub use weigh::Weigh;
