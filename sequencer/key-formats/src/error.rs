//! The error type of this crate and of `skein-keys`.

use std::fmt::Display;

use crate::DeviceId;

/// The error of an operation. A failed operation has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The text is not a recovery key.
    #[error("this is not a recovery key: {0}")]
    BadRecoveryKey(&'static str),
    /// The named value has the wrong length or form.
    #[error("the {0} is malformed")]
    Malformed(&'static str),
    /// The named value has a later format.
    #[error("the {0} is from a newer version of the app")]
    UnknownVersion(&'static str),
    /// The signature of the named value is wrong.
    #[error("the signature of the {0} is not valid")]
    BadSignature(&'static str),
    /// The named value was altered, or is for another key.
    #[error("the {0} does not decrypt")]
    Undecryptable(&'static str),
    /// An entry, a tree, a package or a message breaks this rule of the protocol.
    #[error("{0}")]
    BrokenRule(&'static str),
    /// MLS refused an operation.
    #[error("MLS: {0}")]
    Mls(String),
    /// The device is not among those of the entry, key or roster.
    #[error("the device is not included")]
    NotIncluded,
    /// Pass these devices' packages to `Roster::add_package`, and try again.
    #[error("the key packages of {} devices are needed", .0.len())]
    MissingPackages(Vec<DeviceId>),
}

impl Error {
    #[doc(hidden)]
    pub fn mls(cause: impl Display) -> Error {
        Error::Mls(cause.to_string())
    }
}

/// Fails with the `rule` unless it holds.
pub fn require(holds: bool, rule: &'static str) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(Error::BrokenRule(rule)) }
}
