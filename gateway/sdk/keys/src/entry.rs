//! An entry of a conversation's key log.

use crate::Header;

/// An entry of the key log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The part that the server checks.
    pub header: Header,
    /// The MLS commit. Empty in a restart.
    pub commit: Vec<u8>,
    /// The MLS Welcome and the tree. Empty if no device is added.
    pub welcome: Vec<u8>,
}

impl Entry {
    /// Joins the parts that the server returns.
    pub fn new(header: Header, commit: Vec<u8>, welcome: Vec<u8>) -> Entry {
        Entry { header, commit, welcome }
    }
}
