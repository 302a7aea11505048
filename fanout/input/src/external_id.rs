//! The error for a malformed external id, which requests and export files share.

/// States the rule for an external id of at most `bytes_max` bytes. The state machine owns the check and the limit.
pub fn rule(bytes_max: usize) -> String {
    format!("external_id: must be 1 to {bytes_max} bytes, without control characters or spaces at its ends")
}
