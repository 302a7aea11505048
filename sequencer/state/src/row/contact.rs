//! A user's relation to the other participant of a 1:1 conversation. It is stored on the shard that holds the user's
//! account.

/// One user's state for a 1:1 conversation, stored on the shard that holds that user's account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RelationRow {
    /// Whether the other user of the 1:1 conversation is known to exist.
    pub peer: Peer,
}

/// What the shard that stores a user's account knows about whether the other user of a 1:1 conversation exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Peer {
    /// A query was sent to the shard that stores the other user's account, to ask whether that account exists. There is
    /// no response yet.
    Asked,
    /// The peer (the other user) has an account.
    Known,
    /// The other user's account does not exist, according to the shard that would store it. The lookup may be repeated
    /// later.
    Unknown,
}
