//! Passes a key to a device for which a dishonest member's entry did not open.
//!
//! Invariant: a key goes only to an identity that is in its tree, and never to a device that is known to be signed out.

use openmls::prelude::{HpkeCiphertext, OpenMlsCrypto};
use openmls_rust_crypto::RustCrypto;
use skein_key_formats::primitives::{Fields, labeled};
use zeroize::Zeroizing;

use crate::key::read_secret_and_credentials;
use crate::package::{Package, SUITE};
use crate::{Credential, Device, Error, Header, Key, Pin};

impl Key {
    /// Encrypts this key for the device with that `package`. `pin` is that of its user.
    pub fn share(&self, package: &[u8], pin: &Pin) -> Result<Vec<u8>, Error> {
        let Package { credential, mls, .. } = Package::decode(package)?;
        if !pin.admits(&credential) || self.identities().get(&credential.user) != Some(&credential.identity) {
            return Err(Error::NotIncluded);
        }
        let (info, plain) = (labeled("share", &self.id().0), Zeroizing::new(self.secret_and_credentials()));
        let sealed =
            RustCrypto::default().hpke_seal(SUITE.hpke_config(), mls.hpke_init_key().as_slice(), &info, &[], &plain);
        sealed.map(|sealed| [sealed.kem_output.as_slice(), sealed.ciphertext.as_slice()].concat()).map_err(Error::mls)
    }

    /// Opens a share of the key with this header. The result opens messages, but seals none.
    pub fn from_share(device: &Device, header: Header, share: &[u8]) -> Result<Key, Error> {
        let (crypto, mut fields) = (RustCrypto::default(), Fields::of("share", share));
        let sealed =
            HpkeCiphertext { kem_output: fields.take::<32>()?.to_vec().into(), ciphertext: fields.rest.into() };
        let init =
            crypto.derive_hpke_keypair(SUITE.hpke_config(), &*device.key_material("init")).map_err(Error::mls)?;
        let opened =
            crypto.hpke_open(SUITE.hpke_config(), &sealed, &init.private, &labeled("share", &header.id().0), &[]);
        let plain = Zeroizing::new(opened.map_err(|_| Error::Undecryptable("share"))?);
        let (secret, devices) = read_secret_and_credentials(Fields::of("share", &plain), Credential::decode)?;
        Key::verify(header, secret, devices, true)
    }
}
