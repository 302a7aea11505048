//! The block cache, which holds decompressed data blocks and pages of indexes, directories and filters. It is bounded
//! in bytes and shared by all segments of a node.
//!
//! Invariants: everything in the cache has been verified. Concurrent requests for the same block cause one read. Full
//! segment scans bypass the cache.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};

use super::block::Block;
use super::format::Section;
use crate::Result;

/// The size of a typical block, used to choose the initial capacity of the cache's table.
const TYPICAL_BLOCK_BYTES: u64 = 48 << 10;
/// The minimum size of a cache partition. A block must fit into one partition.
const PARTITION_BYTES_MIN: u64 = 4 << 20;
const PARTITIONS_MAX: u64 = 32;
/// The bookkeeping bytes charged for each cached block, in addition to its data.
const ENTRY_OVERHEAD_BYTES: u64 = 128;

/// The cache key of a data block, or of a page of an index, directory or filter. Each segment gets a new number when it
/// is opened, so keys are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct BlockId {
    pub(super) segment: u64,
    pub(super) section: Section,
    pub(super) number: u32,
}

/// A node-wide cache of verified, decompressed segment blocks. Share it behind an `Arc`.
pub struct BlockCache {
    blocks: Cache<BlockId, Block, ByteWeigher>,
    next_segment: AtomicU64,
    hits: AtomicU64,
    reads: AtomicU64,
    read_bytes: AtomicU64,
    scanned: AtomicU64,
    page_hits: AtomicU64,
    page_reads: AtomicU64,
}

/// Cache statistics since the cache was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// Block cache hits.
    pub hits: u64,
    /// The number of blocks that lookups read from segment files because they were not in the cache.
    pub reads: u64,
    /// The total compressed size, in bytes, of the blocks that were read from files for lookups.
    pub read_bytes: u64,
    /// Blocks read from files by full segment scans.
    pub scanned: u64,
    /// Cache hits for pages of directories, indexes and filters.
    pub page_hits: u64,
    /// Directory, index and filter pages (at most 4 KiB each) read from files for lookups.
    pub page_reads: u64,
    /// Bytes in use.
    pub bytes: u64,
}

#[derive(Clone)]
struct ByteWeigher;

impl Weighter<BlockId, Block> for ByteWeigher {
    fn weight(&self, _: &BlockId, block: &Block) -> u64 {
        block.bytes.len() as u64 + ENTRY_OVERHEAD_BYTES
    }
}

impl BlockCache {
    /// A cache with a capacity of `bytes`. With 0, nothing is cached.
    pub fn new(bytes: u64) -> BlockCache {
        let parts = (bytes / PARTITION_BYTES_MIN).clamp(1, PARTITIONS_MAX);
        let options = OptionsBuilder::new()
            .estimated_items_capacity((bytes / TYPICAL_BLOCK_BYTES).max(1) as usize)
            .weight_capacity(bytes)
            .shards(parts as usize)
            .build()
            .unwrap_or_else(|_| {
                unreachable!("the cache options are valid, because the item and byte capacities are both set")
            });
        let blocks =
            Cache::with_options(options, ByteWeigher, DefaultHashBuilder::default(), DefaultLifecycle::default());
        let zero = || AtomicU64::new(0);
        BlockCache {
            blocks,
            next_segment: zero(),
            hits: zero(),
            reads: zero(),
            read_bytes: zero(),
            scanned: zero(),
            page_hits: zero(),
            page_reads: zero(),
        }
    }

    /// Changes the cache's capacity in bytes, and evicts entries until the cache fits.
    pub fn set_capacity(&self, bytes: u64) {
        self.blocks.set_capacity(bytes);
    }

    /// Evicts everything.
    #[doc(hidden)]
    pub fn clear(&self) {
        self.blocks.clear();
    }

    /// Returns the block cache's statistics so far.
    pub fn figures(&self) -> CacheStats {
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        CacheStats {
            hits: of(&self.hits),
            reads: of(&self.reads),
            read_bytes: of(&self.read_bytes),
            scanned: of(&self.scanned),
            page_hits: of(&self.page_hits),
            page_reads: of(&self.page_reads),
            bytes: self.blocks.weight(),
        }
    }

    pub(super) fn allocate_segment_number(&self) -> u64 {
        self.next_segment.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the block from the cache, or calls `read` to load it if it is not cached. `bytes` is the block's
    /// compressed size.
    pub(super) fn get(&self, id: BlockId, bytes: u32, read: impl FnOnce() -> Result<Block>) -> Result<Block> {
        let mut is_hit = true;
        let block = self.blocks.get_or_insert_with(&id, || {
            is_hit = false;
            self.reads.fetch_add(1, Ordering::Relaxed);
            self.read_bytes.fetch_add(u64::from(bytes), Ordering::Relaxed);
            read()
        });
        if is_hit {
            self.hits.fetch_add(1, Ordering::Relaxed);
        }
        block
    }

    /// Returns a page of a segment file from the cache, calling `read` to load it on a miss.
    pub(super) fn get_page(&self, id: BlockId, read: impl FnOnce() -> Result<Bytes>) -> Result<Bytes> {
        let mut counter = &self.page_hits;
        let page = self.blocks.get_or_insert_with(&id, || {
            counter = &self.page_reads;
            read().map(|bytes| Block { plain: bytes.len(), bytes })
        });
        counter.fetch_add(1, Ordering::Relaxed);
        Ok(page?.bytes)
    }

    /// Evicts the first `blocks` blocks of a segment's section.
    pub(super) fn evict_section_blocks(&self, segment: u64, section: Section, blocks: u32) {
        for number in 0..blocks {
            self.blocks.remove(&BlockId { segment, section, number });
        }
    }

    pub(super) fn count_scanned_block(&self) {
        self.scanned.fetch_add(1, Ordering::Relaxed);
    }
}
