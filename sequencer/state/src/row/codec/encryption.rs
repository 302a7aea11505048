//! Encoding of the rows of end-to-end encryption, and of the formats that they embed.

use bytes::BytesMut;
use skein_key_formats::{Authorization, Credential, DeviceId, Header, Identity, KeyId};

use super::StateRow;
use crate::codec::{Field, Fields, ListItem, Malformed, Sink};
use crate::row::{IdentityRow, KeyLogRow};

impl StateRow for IdentityRow {
    fn put(&self, out: &mut BytesMut) {
        out.field(self);
    }

    fn read(f: &mut Fields<'_>) -> Result<IdentityRow, Malformed> {
        f.field()
    }
}

impl StateRow for KeyLogRow {
    fn put(&self, out: &mut BytesMut) {
        out.field(self);
    }

    fn read(f: &mut Fields<'_>) -> Result<KeyLogRow, Malformed> {
        f.field()
    }
}

/// Stores newtypes of byte arrays as they are. The text names the field in a decoding error.
macro_rules! byte_arrays {
    ($($name:ident: $what:literal),*) => { $(
        impl Field for $name {
            fn write_to(&self, out: &mut impl Sink) {
                out.put(&self.0);
            }

            fn read_from(f: &mut Fields<'_>) -> Result<$name, Malformed> {
                f.array($what).map($name)
            }
        }

        impl ListItem for $name {
            const LEN_MIN: usize = size_of::<$name>();
        }
    )* };
}

byte_arrays!(DeviceId: "a device id", Identity: "an identity", KeyId: "a key id");

impl Field for Credential {
    fn write_to(&self, out: &mut impl Sink) {
        out.put(&self.encode());
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Credential, Malformed> {
        let what = "a device's credential";
        Credential::decode_stored(f.take(Credential::BYTES, what)?).or_else(|_| f.expected(what))
    }
}

impl Field for Authorization {
    fn write_to(&self, out: &mut impl Sink) {
        out.put(&self.encode());
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Authorization, Malformed> {
        let what = "an authorization to encrypt";
        Authorization::decode_stored(f.take(Authorization::BYTES, what)?).or_else(|_| f.expected(what))
    }
}

impl Field for Header {
    fn write_to(&self, out: &mut impl Sink) {
        out.put(&self.encode());
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Header, Malformed> {
        let what = "the header of an entry of a key log";
        Header::decode(f.take(Header::BYTES, what)?).or_else(|_| f.expected(what))
    }
}
