//! The names of the optional protocol features that a client can ask for in `Hello.capabilities`.

/// The client does not want `receipts` pushes.
pub const WITHOUT_RECEIPTS: &str = "without_receipts";
/// The client does not expect a `caught_up` push for every slot (shard). The server leaves out the slots on which the
/// user has no conversation, so the client's cursor does not grow with the cluster.
pub const SPARSE_CURSOR: &str = "sparse_cursor";
/// The server supports threads. A server that does not list this ignores `Extras.thread` and `History.thread`.
pub const THREADS: &str = "threads";
/// The server supports rooms. A server that does not list this follows no watch, and ignores `GroupSet.watching`.
pub const ROOMS: &str = "rooms";
/// The server supports calls.
pub const CALLS: &str = "calls";
/// The server supports end-to-end encryption.
pub const ENCRYPTION: &str = "encryption";
