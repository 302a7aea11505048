//! Builds a device's key package, and checks those of others.
//!
//! Invariant: MLS can add a package that [`Package::decode`] accepts to any of our groups, unless it repeats a key.

use std::cell::RefCell;

use curve25519_dalek::MontgomeryPoint;
use openmls::prelude::tls_codec::{Deserialize, Serialize};
use openmls::prelude::{
    Capabilities, Ciphersuite, CredentialType, KeyPackage, KeyPackageBundle, KeyPackageIn, LeafNode, Lifetime,
    ProtocolVersion,
};
use openmls::treesync::LeafNodeSource;
use openmls_rust_crypto::{MemoryStorage, RustCrypto};
use openmls_traits::OpenMlsProvider;
use openmls_traits::random::OpenMlsRand;
use skein_key_formats::require;

use crate::secret::Secret;
use crate::{Credential, Device, Error};

pub(crate) const SUITE: Ciphersuite = Ciphersuite::MLS_128_DHKEMX25519_AES128GCM_SHA256_Ed25519;
const PACKAGE_BYTES_MAX: usize = 1024;

/// Another device's package, which has passed every check.
#[derive(Clone, Debug)]
pub(crate) struct Package {
    pub credential: Credential,
    pub mls: KeyPackage,
    /// The signature key, the init key and the leaf key.
    pub keys: [[u8; 32]; 3],
}

impl Package {
    pub fn decode(bytes: &[u8]) -> Result<Package, Error> {
        require(bytes.len() <= PACKAGE_BYTES_MAX, "a key package has at most 1 KiB")?;
        let unverified = KeyPackageIn::tls_deserialize_exact(bytes).map_err(|_| Error::Malformed("key package"))?;
        let mls = unverified.validate(&RustCrypto::default(), ProtocolVersion::Mls10).map_err(Error::mls)?;
        require(mls.ciphersuite() == SUITE, "a key package has cipher suite 1")?;
        require(mls.extensions().iter().next().is_none(), "a key package has no extensions")?;
        let credential = Credential::decode(mls.leaf_node().credential().serialized_content())?;
        check_leaf(mls.leaf_node(), &credential)?;
        let keys =
            [credential.device_key, public_key(mls.hpke_init_key())?, public_key(mls.leaf_node().encryption_key())?];
        Ok(Package { credential, mls, keys })
    }
}

impl Device {
    /// The device's key package, which is the same at every call.
    pub fn package(&self) -> Result<Vec<u8>, Error> {
        build(self, &MemoryStorage::default())?.key_package().tls_serialize_detached().map_err(Error::mls)
    }
}

/// Builds the device's package, and puts its private keys into `storage`.
pub(crate) fn build(device: &Device, storage: &MemoryStorage) -> Result<KeyPackageBundle, Error> {
    build_with(device, storage, [device.key_material("init"), device.key_material("leaf")], lifetime())
}

pub(crate) fn build_with(
    device: &Device,
    storage: &MemoryStorage,
    [init, leaf]: [Secret; 2],
    lifetime: Lifetime,
) -> Result<KeyPackageBundle, Error> {
    let provider = GivenKeys { crypto: RustCrypto::default(), storage, material: RefCell::new(vec![leaf, init]) };
    let builder = KeyPackage::builder().key_package_lifetime(lifetime).leaf_node_capabilities(capabilities());
    builder.build(SUITE, &provider, &device.signer, device.mls_credential()).map_err(Error::mls)
}

/// openmls refuses an old commit once a package in it has expired, which would strand a device that returns late.
pub(crate) fn lifetime() -> Lifetime {
    Lifetime::init(0, u64::MAX)
}

pub(crate) fn capabilities() -> Capabilities {
    Capabilities::new(
        Some(&[ProtocolVersion::Mls10]),
        Some(&[SUITE]),
        Some(&[]),
        Some(&[]),
        Some(&[CredentialType::Basic]),
    )
}

/// Checks a leaf whose credential has been read.
pub(crate) fn check_leaf(leaf: &LeafNode, credential: &Credential) -> Result<(), Error> {
    let expires = matches!(leaf.leaf_node_source(), LeafNodeSource::KeyPackage(given) if *given != lifetime());
    require(!expires, "a leaf never expires")?;
    require(leaf.credential().credential_type() == CredentialType::Basic, "a leaf has a basic credential")?;
    require(leaf.signature_key().as_slice() == credential.device_key, "a leaf has its credential's key")?;
    require(*leaf.capabilities() == capabilities(), "a leaf has the protocol's capabilities")?;
    require(leaf.extensions().iter().next().is_none(), "a leaf has no extensions")
}

/// Returns the bytes of an X25519 key. HPKE cannot encrypt to one of small order, and MLS does not check that.
pub(crate) fn public_key(key: &impl Serialize) -> Result<[u8; 32], Error> {
    const EIGHT: [bool; 4] = [true, false, false, false];
    let with_length = key.tls_serialize_detached().map_err(Error::mls)?;
    let bytes = <[u8; 32]>::try_from(&with_length[1..]).map_err(|_| Error::Malformed("public key"))?;
    require(MontgomeryPoint(bytes).mul_bits_be(EIGHT.into_iter()).0 != [0; 32], "a public key has no small order")?;
    Ok(bytes)
}

/// A provider whose "random" bytes are given key material, last first. openmls has no other way to choose a package's
/// keys. The published test messages pin the order in which it asks.
struct GivenKeys<'a> {
    crypto: RustCrypto,
    storage: &'a MemoryStorage,
    material: RefCell<Vec<Secret>>,
}

impl OpenMlsRand for GivenKeys<'_> {
    type Error = Error;

    fn random_array<const N: usize>(&self) -> Result<[u8; N], Error> {
        let next = self.material.borrow_mut().pop().and_then(|material| material[..].try_into().ok());
        next.ok_or(Error::BrokenRule("a key package takes two keys of 32 bytes"))
    }

    fn random_vec(&self, _length: usize) -> Result<Vec<u8>, Error> {
        self.random_array::<32>().map(Vec::from)
    }
}

impl OpenMlsProvider for GivenKeys<'_> {
    type CryptoProvider = RustCrypto;
    type RandProvider = Self;
    type StorageProvider = MemoryStorage;

    fn storage(&self) -> &MemoryStorage {
        self.storage
    }

    fn crypto(&self) -> &RustCrypto {
        &self.crypto
    }

    fn rand(&self) -> &Self {
        self
    }
}
