//! Keeps long-running work from delaying live traffic. Work that has steps yields between them (`yielding`). Work that
//! cannot yield runs on threads of idle or low priority (`idle_pool`, `background`). Work on many shards runs
//! concurrently, within a bound (`concurrent`).

pub(crate) mod background;
pub(crate) mod concurrent;
pub(crate) mod idle_pool;
pub(crate) mod yielding;
