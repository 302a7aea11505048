//! The layout of an encrypted file: chunks, each followed by a tag.

/// The plaintext in each chunk but the last.
pub const CHUNK_BYTES: usize = 65_536;
pub const TAG_BYTES: usize = 16;

/// The size of a file whose ciphertext has this size.
pub fn plaintext_bytes(encrypted_bytes: u64) -> u64 {
    let chunks = encrypted_bytes.div_ceil((CHUNK_BYTES + TAG_BYTES) as u64);
    encrypted_bytes.saturating_sub(chunks * TAG_BYTES as u64)
}
