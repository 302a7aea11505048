//! The functions of the protocol's notation, and the reading of fixed fields.
//!
//! Invariant: every hash and signature has a label of its own.

use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};
use sha2::{Digest, Sha256};

use crate::Error;

/// The first byte of a credential, a header and an envelope.
pub const VERSION: u8 = 1;

pub fn labeled(label: &str, data: &[u8]) -> Vec<u8> {
    [b"skein 1 ", label.as_bytes(), &[0], data].concat()
}

/// The first `N` bytes of the hash.
pub fn hash<const N: usize>(label: &str, data: &[u8]) -> [u8; N] {
    *Sha256::digest(labeled(label, data)).first_chunk().expect("no caller takes more than 32 bytes")
}

pub fn sign(key: &SigningKey, label: &str, data: &[u8]) -> [u8; 64] {
    key.sign(&labeled(label, data)).to_bytes()
}

pub fn verify(key: &[u8; 32], label: &'static str, data: &[u8], signature: &[u8; 64]) -> Result<(), Error> {
    VerifyingKey::from_bytes(key)
        .and_then(|key| key.verify_strict(&labeled(label, data), &Signature::from_bytes(signature)))
        .map_err(|_| Error::BadSignature(label))
}

/// Reads the fields of a value from its front.
pub struct Fields<'a> {
    name: &'static str,
    pub rest: &'a [u8],
}

impl<'a> Fields<'a> {
    pub fn of(name: &'static str, bytes: &'a [u8]) -> Fields<'a> {
        Fields { name, rest: bytes }
    }

    /// Reads the version first.
    pub fn versioned(name: &'static str, bytes: &'a [u8]) -> Result<Fields<'a>, Error> {
        let mut fields = Fields::of(name, bytes);
        if fields.take()? == [VERSION] { Ok(fields) } else { Err(Error::UnknownVersion(name)) }
    }

    pub fn take<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (field, rest) = self.rest.split_first_chunk().ok_or(Error::Malformed(self.name))?;
        self.rest = rest;
        Ok(*field)
    }

    pub fn take_last<const N: usize>(self) -> Result<[u8; N], Error> {
        self.rest.try_into().map_err(|_| Error::Malformed(self.name))
    }
}
