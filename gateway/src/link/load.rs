//! What a gateway says of itself to the core that it follows: where it is, and how much it has to do. As long as it may say something it
//! follows.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Streaming;

use super::followed::Followed;
use super::proto;
use crate::core::LocalCore;
use crate::known_gateway::{Heard, make_known};
use crate::session::Gateway;
use crate::wire::convert;

/// Clients come by the minute, not by the second: whoever chooses a gateway by its load is right enough.
const SAY_EVERY: Duration = Duration::from_secs(3);

/// A gateway that speaks.
struct Says {
    gateway: Weak<Gateway>,
    listen: SocketAddr,
    last: Option<Said>,
}

/// What the load is the difference to.
struct Said {
    at: Instant,
    messages: u64,
}

/// At once, then every few seconds, as long as there is a gateway.
pub(super) fn says(gateway: Weak<Gateway>, listen: SocketAddr) -> impl Stream<Item = proto::Follow> + Send + 'static {
    let says = Says { gateway, listen, last: None };
    stream::unfold(says, async |mut says| Some((says.next().await?, says)))
}

impl Says {
    async fn next(&mut self) -> Option<proto::Follow> {
        if let Some(last) = &self.last {
            tokio::time::sleep_until(last.at + SAY_EVERY).await;
        }
        let gateway = self.gateway.upgrade()?;
        let said = Said { at: Instant::now(), messages: gateway.figures().messages() };
        let messages_per_second = self.last.as_ref().map_or(0, |last| said.rate_since(last));
        self.last = Some(said);
        Some(proto::Follow {
            listen: self.listen.to_string(),
            version: env!("CARGO_PKG_VERSION").into(),
            connections: gateway.connections() as u64,
            messages_per_second,
            knows_crowds: true,
            known_level: sequencer::Level::NEWEST.0.into(),
        })
    }
}

impl Said {
    fn rate_since(&self, before: &Said) -> u64 {
        let millis = (self.at - before.at).as_millis().max(1) as u64;
        (self.messages - before.messages).saturating_mul(1000) / millis
    }
}

/// Has the cluster know a gateway that calls `from` there; returns when it follows no more.
pub(super) async fn hear(
    core: Weak<LocalCore>,
    gateway: Arc<Followed>,
    from: Option<SocketAddr>,
    mut said: Streaming<proto::Follow>,
) {
    let (hears, heard) = watch::channel(None);
    tokio::spawn(make_known(core, heard));
    while let Some(Ok(follow)) = said.next().await {
        gateway.speak(follow.knows_crowds);
        // One of an older version does not say where it is.
        if let Some(heard) = read(follow, from) {
            hears.send_replace(Some(heard));
        }
    }
}

fn read(follow: proto::Follow, from: Option<SocketAddr>) -> Option<Heard> {
    let mut address: SocketAddr = follow.listen.parse().ok()?;
    if let Some(from) = from.filter(|_| address.ip().is_unspecified()) {
        address.set_ip(from.ip());
    }
    let proto::Follow { version, connections, messages_per_second, known_level, .. } = follow;
    Some(Heard { address, version, connections, messages_per_second, known_level: convert::level(known_level) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_that_listens_everywhere_is_known_by_the_address_it_calls_from() {
        let heard = |listen: &str| {
            let follow = proto::Follow { listen: listen.into(), ..proto::Follow::default() };
            read(follow, Some("10.0.0.7:51234".parse().unwrap())).map(|heard| heard.address.to_string())
        };
        assert_eq!(heard("0.0.0.0:7500").as_deref(), Some("10.0.0.7:7500"));
        assert_eq!(heard("10.0.0.9:7500").as_deref(), Some("10.0.0.9:7500"));
        assert_eq!(heard(""), None);
    }
}
