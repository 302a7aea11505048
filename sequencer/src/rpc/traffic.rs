//! Metrics of the traffic between the processes of a cluster.

/// Counts the messages that travel in one direction on one kind of link, and their bytes without HTTP/2 and TLS framing.
///
/// Creating a counter looks up its metrics, so a stream keeps one for all its messages.
#[derive(Clone, Debug)]
pub struct TrafficCounter {
    messages: metrics::Counter,
    bytes: metrics::Counter,
}

impl TrafficCounter {
    /// Returns a counter of outgoing messages. `link` is `node` for traffic between nodes, and `gateway` for traffic
    /// between a gateway and a node.
    pub fn sent(link: &'static str) -> TrafficCounter {
        TrafficCounter::new(link, "sent")
    }

    /// Returns a counter of incoming messages. `link` is as for [`TrafficCounter::sent`].
    pub fn received(link: &'static str) -> TrafficCounter {
        TrafficCounter::new(link, "received")
    }

    fn new(link: &'static str, direction: &'static str) -> TrafficCounter {
        let messages = metrics::counter!("skein_peer_messages_total", "link" => link, "direction" => direction);
        let bytes = metrics::counter!("skein_peer_bytes_total", "link" => link, "direction" => direction);
        TrafficCounter { messages, bytes }
    }

    /// Counts one message of this size.
    pub fn count(&self, bytes: usize) {
        self.messages.increment(1);
        self.bytes.increment(bytes as u64);
    }
}
