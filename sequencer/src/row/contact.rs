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
    /// The shard that stores the peer's account has been asked whether that account exists, and has not responded yet.
    Asked,
    /// The peer (the other user) has an account.
    Known,
    /// The shard that would store the peer's account reported that the account does not exist. That shard may be asked
    /// again.
    Unknown,
}
