//! The trait by which a table estimates the heap memory of its rows.

/// A value that can report how much heap memory it owns.
pub trait Weigh {
    /// Approximate heap memory owned by this value, in bytes.
    fn heap_bytes(&self) -> usize;
}
