//! The cluster's public keys, received from a core node. A standalone gateway verifies tokens with these keys alone.

use std::sync::Arc;

use fanout::RequestError;
use logstore::id::TimeMs;
use parking_lot::RwLock;

use super::access::{Claims, Verifier};
use super::tokens::to_request_error;
use super::verifying::{PublicKeys, VerifyingRing};

/// The cluster's public keys for verifying tokens. They can be replaced at run time.
pub struct ClusterKeys(RwLock<Arc<VerifyingRing>>);

impl ClusterKeys {
    /// Creates the verifier from the first public keys that a core node sent.
    pub fn new(keys: &PublicKeys) -> ClusterKeys {
        ClusterKeys(RwLock::new(Arc::new(VerifyingRing::new(keys))))
    }

    /// Replaces all the public keys that verify tokens. From now on, only tokens that verify with the new keys are
    /// accepted.
    pub fn learn(&self, keys: &PublicKeys) {
        *self.0.write() = Arc::new(VerifyingRing::new(keys));
    }
}

impl Verifier for ClusterKeys {
    fn verify(&self, token: &str, now: TimeMs) -> Result<Claims, RequestError> {
        let ring = self.0.read().clone();
        ring.verify_access(token, now).map_err(to_request_error)
    }

    fn read(&self, token: &str, now: TimeMs) -> Result<Claims, RequestError> {
        let ring = self.0.read().clone();
        ring.read_access(token, now).map_err(to_request_error)
    }
}
