//! Encrypts a message's files, in chunks.
//!
//! Invariant: a key encrypts one file.

use std::fmt;

use aead_stream::{NewStream, StreamBE32, StreamPrimitive};
use aes_gcm::{Aes256Gcm, KeyInit};
use sha2::{Digest, Sha256};
use skein_ids::ClientMsgId;
use skein_key_formats::file::{CHUNK_BYTES, TAG_BYTES};
use skein_key_formats::primitives::Fields;

use crate::secret::{Secret, derive};
use crate::{Device, Error};

/// The key of a file and the hash of its ciphertext, which a message's payload carries.
#[derive(Clone)]
pub struct FileKey {
    secret: Secret,
    hash: [u8; 32],
}

impl FileKey {
    /// Encrypts a file for the upload with the id `request`. Returns its key, and the bytes to upload. Both are the same
    /// at every attempt, so an upload can be resumed.
    pub fn encrypt(device: &Device, request: ClientMsgId, file: &[u8]) -> (FileKey, Vec<u8>) {
        let context = [&request.0.to_be_bytes()[..], &Sha256::digest(file)].concat();
        let secret = derive(&*device.key_material("files"), "file", &context);
        let (stream, mut sealed) = (stream_of(&secret), Vec::with_capacity(file.len() + file.len() / 2048 + TAG_BYTES));
        for (index, is_last, chunk) in chunks(file, CHUNK_BYTES) {
            sealed.extend(stream.encrypt(index, is_last, chunk).expect("a chunk is within AES-GCM's limit"));
        }
        (FileKey { secret, hash: Sha256::digest(&sealed).into() }, sealed)
    }

    /// Decrypts a download. It checks the hash first, because another member could encrypt another file under this key.
    pub fn decrypt(&self, sealed: &[u8]) -> Result<Vec<u8>, Error> {
        if Sha256::digest(sealed)[..] != self.hash {
            return Err(Error::Undecryptable("file"));
        }
        let (stream, mut file) = (stream_of(&self.secret), Vec::with_capacity(sealed.len()));
        for (index, is_last, chunk) in chunks(sealed, CHUNK_BYTES + TAG_BYTES) {
            file.extend(stream.decrypt(index, is_last, chunk).map_err(|_| Error::Undecryptable("file"))?);
        }
        Ok(file)
    }

    /// The SHA-256 hash of the ciphertext.
    pub fn hash(&self) -> [u8; 32] {
        self.hash
    }

    /// The key and then the hash.
    pub fn encode(&self) -> Vec<u8> {
        [*self.secret, self.hash].concat()
    }

    /// Reads what [`FileKey::encode`] returned.
    pub fn decode(bytes: &[u8]) -> Result<FileKey, Error> {
        let mut fields = Fields::of("file's key", bytes);
        Ok(FileKey { secret: Secret::new(fields.take()?), hash: fields.take_last()? })
    }
}

impl fmt::Debug for FileKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileKey").field("hash", &self.hash).finish_non_exhaustive()
    }
}

fn stream_of(secret: &Secret) -> StreamBE32<Aes256Gcm> {
    StreamBE32::from_aead(Aes256Gcm::new((&**secret).into()), &[0; 7].into())
}

/// Each chunk with its index, and whether it is the last. Empty bytes have one chunk.
fn chunks(bytes: &[u8], size: usize) -> impl Iterator<Item = (u32, bool, &[u8])> {
    let count = bytes.len().div_ceil(size).max(1);
    let all = bytes.chunks(size).chain(bytes.is_empty().then_some(bytes));
    (0..).zip(all).map(move |(index, chunk)| (index, index as usize + 1 == count, chunk))
}
