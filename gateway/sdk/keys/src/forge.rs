//! Builds what only a dishonest member would send, for the tests. No SDK calls it.

use openmls::prelude::tls_codec::Serialize;
use openmls::prelude::{InitKey, Lifetime};
use openmls_rust_crypto::MemoryStorage;

use crate::package::{self, build_with, public_key};
use crate::{Device, Error, Key, Origin, SignedMessage};

/// The signature of a message, whoever its sender is.
pub fn signature(signer: &Device, origin: Origin, key: &Key, payload: &[u8]) -> [u8; 64] {
    SignedMessage::sign(&signer.signer.0, origin, key.id(), 0, payload)
}

/// An envelope around any bytes.
pub fn envelope(key: &Key, plain: Vec<u8>) -> Vec<u8> {
    key.encrypt(plain)
}

/// A device's package with the encryption keys of `keys_of`, and with a lifetime if `seconds` is given.
pub fn package(device: &Device, keys_of: &Device, seconds: Option<u64>) -> Result<Vec<u8>, Error> {
    let keys = [keys_of.key_material("init"), keys_of.key_material("leaf")];
    let lifetime = seconds.map_or_else(package::lifetime, Lifetime::new);
    let bundle = build_with(device, &MemoryStorage::default(), keys, lifetime)?;
    bundle.key_package().tls_serialize_detached().map_err(Error::mls)
}

/// Whether a package may have this encryption key.
pub fn is_key_accepted(key: [u8; 32]) -> bool {
    public_key(&InitKey::from(key.to_vec())).is_ok()
}
