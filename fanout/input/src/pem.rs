//! Rewrites PEM in the strict form that every parser accepts.
//!
//! Invariants: within a PEM block, only white space changes. Text between blocks and commented-out blocks are dropped.
//! Errors never quote the content, which may be a private key.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

use crate::text::read_bytes;

/// Maximum size of a PEM file. A bundle of all public root certificates has about 220 KiB.
pub const FILE_BYTES_MAX: u64 = 16 << 20;

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
const LINE_CHARS: usize = 64;

/// Reads the certificates or keys in a PEM file, and returns them as strictly formatted PEM. The result is empty if the
/// file has none.
pub fn read_file(path: &Path) -> io::Result<String> {
    let invalid = |problem: &str| Err(io::Error::new(ErrorKind::InvalidData, problem));
    let bytes = read_bytes(File::open(path)?, FILE_BYTES_MAX)?;
    // Decode leniently, because comments between the PEM blocks may be in any text encoding.
    let text = String::from_utf8_lossy(&bytes);
    let blocks = blocks(&text);
    if blocks.is_empty() && bytes.first() == Some(&0x30) && text.contains(char::REPLACEMENT_CHARACTER) {
        return invalid("the file is binary (DER or PKCS#12); convert it to PEM");
    }
    if !blocks.is_empty() && blocks.iter().all(|block| is_encrypted(block)) {
        return invalid("the key is encrypted; remove its passphrase with: openssl pkey -in FILE -out NEW_FILE");
    }
    Ok(blocks.concat())
}

/// Returns the PEM blocks of a text, each strictly formatted. A block without an END line is returned unchanged, so
/// that the PEM parser reports the error.
pub fn blocks(text: &str) -> Vec<String> {
    let (mut blocks, mut rest) = (Vec::new(), text);
    while let Some((before, after)) = rest.split_once(BEGIN) {
        let indent = before.rsplit(['\n', '\r']).next().unwrap_or_default();
        if !indent.chars().all(|c| c.is_whitespace() || c == '\u{feff}') {
            rest = after;
            continue;
        }
        let Some((block, after_block)) = split_off_pem_block(after) else {
            blocks.push(format!("{BEGIN}{after}"));
            break;
        };
        blocks.push(block);
        rest = after_block;
    }
    blocks
}

/// Given the text after `-----BEGIN `, returns the strictly formatted PEM block and the text that follows the block.
fn split_off_pem_block(text: &str) -> Option<(String, &str)> {
    let (label, rest) = text.split_once(DASHES)?;
    let end = format!("-----END {label}{DASHES}");
    let (body, rest) = rest.split_once(&end)?;
    // A key that was copied from JSON or an environment variable has `\n` in place of its line breaks.
    let body = body.replace("\\n", "").replace("\\r", "");
    let mut block = format!("{BEGIN}{label}{DASHES}");
    for (at, c) in body.chars().filter(|c| !c.is_whitespace()).enumerate() {
        if at.is_multiple_of(LINE_CHARS) {
            block.push('\n');
        }
        block.push(c);
    }
    Some((format!("{block}\n{end}\n"), rest))
}

fn is_encrypted(block: &str) -> bool {
    block.starts_with("-----BEGIN ENCRYPTED ") || block.contains("Proc-Type:4,ENCRYPTED")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(label: &str) -> String {
        format!("-----BEGIN {label}-----\n{}\nQUJD\n-----END {label}-----\n", "A".repeat(64))
    }

    fn read(bytes: impl AsRef<[u8]>) -> io::Result<String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        read_file(file.path())
    }

    #[test]
    fn a_pem_block_is_normalized_regardless_of_its_white_space() {
        let clean = block("PRIVATE KEY");
        for line_end in ["\n", "\r\n", "\r", " \n", "\n\n", "\n    ", " ", "\\n"] {
            assert_eq!(read(clean.replace('\n', line_end)).unwrap(), clean, "{line_end:?}");
        }
        assert_eq!(read([&b"friendlyName: Zo\xeb\n"[..], clean.as_bytes(), b"\nbye"].concat()).unwrap(), clean);
    }

    #[test]
    fn concatenated_pem_files_keep_every_block() {
        let one = block("CERTIFICATE");
        assert_eq!(read(format!("\u{feff}{one}\u{feff}{}{one}", one.trim_end())).unwrap(), one.repeat(3));
    }

    #[test]
    fn a_commented_out_pem_block_is_ignored() {
        let commented: String = block("CERTIFICATE").lines().map(|line| format!("# {line}\n")).collect();
        assert_eq!(read(format!("{commented}{}", block("X"))).unwrap(), block("X"));
    }

    #[test]
    fn errors_say_when_a_file_is_binary_or_encrypted() {
        assert!(read(b"\x30\x82\x01\x96").unwrap_err().to_string().contains("DER"));
        assert!(read(block("ENCRYPTED PRIVATE KEY")).unwrap_err().to_string().contains("passphrase"));
    }
}
