//! Random and derived secrets.
//!
//! Invariant: every derived key has a label of its own.

use hkdf::Hkdf;
use openmls_rust_crypto::RustCrypto;
use openmls_traits::random::OpenMlsRand;
use sha2::Sha256;
use skein_key_formats::primitives::labeled;
use zeroize::Zeroizing;

/// 32 bytes that are overwritten when they are dropped.
pub(crate) type Secret = Zeroizing<[u8; 32]>;

pub(crate) fn derive(secret: &[u8], label: &str, context: &[u8]) -> Secret {
    let mut derived = Secret::default();
    Hkdf::<Sha256>::new(None, secret).expand(&labeled(label, context), &mut *derived).expect("HKDF can make 32 bytes");
    derived
}

pub(crate) fn random<const N: usize>() -> [u8; N] {
    RustCrypto::default().random_array().expect("a new generator has no poisoned lock")
}
