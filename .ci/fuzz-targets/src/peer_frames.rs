//! Messages between nodes, including the commands in forwarded proposals.
//!
//! An input is one message, and is given to the decoder of every kind.

use bytes::Bytes;
use sequencer::peer_fuzz::{CODECS, fuzz_seed_messages};

/// Checks that whatever is decoded encodes to a message that survives a round trip.
pub fn check(input: &[u8]) {
    let input = Bytes::copy_from_slice(input);
    for (number, recode) in CODECS.iter().enumerate() {
        if let Some(encoded) = recode(&input) {
            assert_eq!(recode(&encoded), Some(encoded), "codec {number}");
        }
    }
}

/// Valid messages.
pub fn seeds() -> Vec<Vec<u8>> {
    let samples = fuzz_seed_messages();
    assert!(samples.iter().all(|sample| CODECS.iter().any(|recode| recode(sample).is_some())));
    samples.into_iter().map(Vec::from).collect()
}
