//! The entry point for the `segment` fuzz target in `.ci/fuzz-targets`. Not part of the public interface.

use super::block::{BLOCK_HEADER_BYTES, block_crc};
use super::footer::Footer;
use super::format::{FOOTER_BYTES, HEADER_BYTES, Section, Span, u32_at};
use super::output::section_crc;

/// Recomputes a segment file's checksums, which a fuzzer cannot guess, so that the fuzzer's mutations pass the checksum
/// tests and reach the parsers. Stops at the first part of the file that cannot be located. A valid file is left as it
/// is.
pub fn repair_checksums(file: &mut [u8]) {
    let Some(footer_at) = file.len().checked_sub(FOOTER_BYTES).filter(|at| *at >= HEADER_BYTES) else { return };
    repair_trailing_crc(&mut file[..HEADER_BYTES]);
    repair_trailing_crc(&mut file[footer_at..]);
    let Some(mut footer) = read_footer(file) else { return };
    let seed = footer.span.seed();
    for extent in &mut footer.sections {
        let bytes = &mut file[extent.offset as usize..][..extent.len as usize];
        if matches!(extent.section, Section::Records | Section::Delta) {
            recompute_block_checksums(bytes, seed, extent.offset);
        } else {
            let mut crc = section_crc(extent.section, seed);
            crc.update(bytes);
            extent.crc = crc.finalize();
        }
    }
    file[footer_at..].copy_from_slice(&footer.encode());
}

fn read_footer(file: &[u8]) -> Option<Footer> {
    let span = Span::from_header("", file.first_chunk()?).ok()?;
    Footer::decode("", span, file.len() as u64, file.last_chunk()?).ok()
}

fn repair_trailing_crc(bytes: &mut [u8]) {
    let (covered, crc) = bytes.split_at_mut(bytes.len() - 4);
    crc.copy_from_slice(&crc32fast::hash(covered).to_le_bytes());
}

/// Recomputes the checksum of each block in a section. The section begins at `offset` in the file.
fn recompute_block_checksums(section: &mut [u8], seed: u64, offset: u64) {
    let mut at = 0;
    while at + BLOCK_HEADER_BYTES <= section.len() {
        let len = BLOCK_HEADER_BYTES + u32_at(section, at + 4) as usize;
        let Some(block) = section.get_mut(at..at + len) else { return };
        let crc = block_crc((seed, offset + at as u64), block);
        block[..4].copy_from_slice(&crc.to_le_bytes());
        at += len;
    }
}
