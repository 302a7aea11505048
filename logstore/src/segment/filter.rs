//! Bloom filters, one per block, over the block's message ids or keys; and one in memory over a whole segment's ids.
//!
//! This is the split block Bloom filter defined by the Apache Parquet format (`BloomFilter.md`; after Putze, Sanders
//! and Singler, "Cache-, Hash- and Space-Efficient Bloom Filters", 2007). It consists of lines of eight 32-bit words.
//! The upper half of a hash selects a line, and the lower half, multiplied by each word's salt, selects one bit in that
//! word. With 12 bits per entry, the false positive rate is about 1 in 150.
//!
//! Invariants: there are no false negatives. An empty filter matches nothing.

use xxhash_rust::xxh3::xxh3_64;

use super::paged::PagedSection;
use crate::Result;
use crate::id::{ClientMsgId, ConversationId, UserId};

pub(super) const BLOOM_FILTER_LINE_BYTES: usize = 32;
const WORDS_PER_FILTER_BLOCK: usize = 8;
const BITS_PER_ENTRY: usize = 12;
/// The odd multipliers that the Parquet Bloom filter specification defines.
const SALTS: [u32; WORDS_PER_FILTER_BLOCK] =
    [0x47b6_137b, 0x4497_4d91, 0x8824_ad5b, 0xa2b7_289d, 0x7054_95c7, 0x2df1_424b, 0x9efc_4947, 0x5c6b_fb31];

/// A Bloom filter in memory over message ids. About 1 in 25,000 absent ids matches.
#[derive(Debug)]
pub struct IdFilter(Vec<u8>);

impl IdFilter {
    /// The memory for each id.
    pub const BYTES_PER_ID: usize = 4;

    /// The hash under which an id is stored.
    pub fn hash(conversation: ConversationId, sender: UserId, id: ClientMsgId) -> u64 {
        id_hash(conversation, sender, id)
    }

    /// Builds a filter that contains `hashes`.
    pub fn new(hashes: &[u64]) -> IdFilter {
        IdFilter(build_with_bits(hashes, 8 * IdFilter::BYTES_PER_ID))
    }

    /// Returns `false` only if the filter certainly lacks `hash`.
    pub fn may_hold(&self, hash: u64) -> bool {
        let lines = self.0.as_chunks::<BLOOM_FILTER_LINE_BYTES>().0;
        let line = lines.get(filter_block_index_for_hash(hash, lines.len()));
        line.is_some_and(|line| cache_line_matches_hash(line, hash))
    }

    /// The filter's size.
    pub fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// The hash under which a message id is stored in a Bloom filter.
pub(super) fn id_hash(conversation: ConversationId, sender: UserId, id: ClientMsgId) -> u64 {
    let mut bytes = [0; 40];
    bytes[..16].copy_from_slice(&conversation.to_bytes());
    bytes[16..24].copy_from_slice(&sender.0.to_le_bytes());
    bytes[24..].copy_from_slice(&id.0.to_le_bytes());
    xxh3_64(&bytes)
}

/// The Bloom filter hash of a state row's key.
pub(super) fn key_hash(key: &[u8]) -> u64 {
    xxh3_64(key)
}

/// Builds a Bloom filter that contains `hashes`.
pub(super) fn build(hashes: &[u64]) -> Vec<u8> {
    build_with_bits(hashes, BITS_PER_ENTRY)
}

fn build_with_bits(hashes: &[u64], bits_per_entry: usize) -> Vec<u8> {
    let mut lines =
        vec![[0_u32; WORDS_PER_FILTER_BLOCK]; (hashes.len() * bits_per_entry).div_ceil(BLOOM_FILTER_LINE_BYTES * 8)];
    for hash in hashes {
        let line = filter_block_index_for_hash(*hash, lines.len());
        for (word, mask) in lines[line].iter_mut().zip(word_bit_masks(*hash)) {
            *word |= mask;
        }
    }
    lines.as_flattened().iter().flat_map(|word| word.to_le_bytes()).collect()
}

/// Whether a Bloom filter may contain `hash`. The filter occupies the 32-byte lines `from..to` of `section`, or all
/// remaining lines if `to` is `None`. Also returns `true` if the line that `hash` selects is missing from the section.
pub(super) fn may_hold(section: &PagedSection, from: u32, to: Option<u32>, hash: u64) -> Result<bool> {
    let to = to.map_or(section.len() / BLOOM_FILTER_LINE_BYTES as u64, u64::from);
    let Some(lines) = to.checked_sub(u64::from(from)) else { return Ok(true) };
    if lines == 0 {
        return Ok(false);
    }
    let line = u64::from(from) + filter_block_index_for_hash(hash, lines as usize) as u64;
    let admits = section.with_bytes(line * BLOOM_FILTER_LINE_BYTES as u64, BLOOM_FILTER_LINE_BYTES, |line| {
        cache_line_matches_hash(line, hash)
    })?;
    Ok(admits.unwrap_or(true))
}

fn cache_line_matches_hash(line: &[u8], hash: u64) -> bool {
    let words = line.as_chunks::<4>().0.iter().map(|word| u32::from_le_bytes(*word));
    words.zip(word_bit_masks(hash)).all(|(word, mask)| word & mask != 0)
}

fn filter_block_index_for_hash(hash: u64, lines: usize) -> usize {
    (((hash >> 32) * lines as u64) >> 32) as usize
}

fn word_bit_masks(hash: u64) -> impl Iterator<Item = u32> {
    SALTS.into_iter().map(move |salt| 1 << ((hash as u32).wrapping_mul(salt) >> 27))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_has_no_false_negatives_and_few_false_positives() {
        let hashes: Vec<u64> = (0..600_u64).map(|n| xxh3_64(&n.to_le_bytes())).collect();
        let filter = build(&hashes);
        let may_hold = |hash: u64| {
            let line = filter_block_index_for_hash(hash, filter.len() / BLOOM_FILTER_LINE_BYTES);
            cache_line_matches_hash(&filter[line * BLOOM_FILTER_LINE_BYTES..][..BLOOM_FILTER_LINE_BYTES], hash)
        };
        assert!(hashes.iter().all(|hash| may_hold(*hash)));
        let wrong = (600..60_600_u64).filter(|n| may_hold(xxh3_64(&n.to_le_bytes()))).count();
        assert!(wrong < 60_000 / 100, "{wrong} of 60,000 absent ones");
        assert!(filter.len() <= 600 * 12 / 8 + BLOOM_FILTER_LINE_BYTES);
    }

    #[test]
    fn an_empty_filter_takes_no_space() {
        assert!(build(&[]).is_empty());
        assert!(!IdFilter::new(&[]).may_hold(7));
    }

    #[test]
    fn a_filter_in_memory_has_its_stated_size_and_false_positive_rate() {
        let hash = |n: u64| IdFilter::hash(ConversationId::group(n % 7), UserId(n % 5), ClientMsgId(n.into()));
        let filter = IdFilter::new(&(0..8_000).map(hash).collect::<Vec<_>>());
        assert!((0..8_000).all(|n| filter.may_hold(hash(n))));
        let wrong = (8_000..508_000).filter(|n| filter.may_hold(hash(*n))).count();
        assert!(wrong < 2 * 500_000 / 25_000, "{wrong} of 500,000 absent ones");
        assert_eq!(filter.0.capacity(), 8_000 * IdFilter::BYTES_PER_ID);
    }
}
