//! Handlers for operators: the audit log, explanations of messages, and the lookups of the admin page.

pub(crate) mod audit;
pub(crate) mod directory;
pub(crate) mod explain;

use skein_protocol::limits::OPERATOR_PAGE_MAX;

use super::paging::page_size;

/// The page size to use if a request does not specify one.
const DEFAULT_PAGE_SIZE: usize = 100;

pub(super) fn page_limit(asked: u32) -> usize {
    page_size(asked, DEFAULT_PAGE_SIZE, OPERATOR_PAGE_MAX as u64)
}
