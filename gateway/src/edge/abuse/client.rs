//! The limits that apply to one connection or HTTP request.
//!
//! Invariants:
//!
//! - Locks are taken in the order connection, user, address. No lock is shared by all clients.
//! - A token that only an administrator can issue is exempt from rate limits when it is used from an address in
//!   `abuse.shared_addresses`. Benchmarks, replay and imports connect this way.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fanout::{Code, RequestError};
use logstore::id::UserId;
use parking_lot::Mutex;
use skein_protocol::operation::Operation;
use tokio::sync::OwnedSemaphorePermit;

use super::address::AddressState;
use super::bucket::TokenBucket;
use super::limiter::Limiter;
use super::traffic::{TrafficBuckets, cost_of};
use crate::auth::{Claims, Role};

/// Retry delay for a refused connection.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// The rate limiter's state for one connection or HTTP request.
pub(crate) struct Client {
    pub(super) limiter: Arc<Limiter>,
    /// The full address. The state in `address` may be that of a whole network.
    ip: IpAddr,
    pub(super) address: Arc<AddressState>,
    state: Mutex<ClientState>,
    signed_in: OnceLock<UserLimits>,
}

struct ClientState {
    requests: TokenBucket,
    /// When the timeout for completing `hello` started: when the client connected, or last obtained authentication
    /// tokens.
    hello_timeout_from: Instant,
    /// Whether this client counts toward its address's limit on connections that have not completed the `hello`
    /// handshake.
    is_pending: bool,
}

enum UserLimits {
    Unlimited,
    Limited(UserId, Arc<Mutex<TrafficBuckets>>),
    /// Only the limits of the connection and of its address apply.
    Guest,
}

/// A permit to buffer one large frame on a connection that has not yet completed the `hello` handshake.
pub(crate) struct LargeFramePermit {
    _of_address: Option<OwnedSemaphorePermit>,
    _of_gateway: Option<OwnedSemaphorePermit>,
}

impl Client {
    /// Creates the rate limiter state for an HTTP request.
    pub(crate) fn new(limiter: &Arc<Limiter>, ip: IpAddr, now: Instant) -> Arc<Client> {
        Arc::new(Client {
            limiter: Arc::clone(limiter),
            ip: ip.to_canonical(),
            address: limiter.address(ip, now),
            state: Mutex::new(ClientState {
                requests: TokenBucket::default(),
                hello_timeout_from: now,
                is_pending: false,
            }),
            signed_in: OnceLock::new(),
        })
    }

    /// The client's IP address, behind any trusted proxies.
    pub(crate) fn ip(&self) -> IpAddr {
        self.ip
    }

    /// Creates the rate limiter state for a new connection. Fails if its IP address has opened too many connections.
    pub(crate) fn connect(limiter: &Arc<Limiter>, ip: IpAddr, now: Instant) -> Result<Arc<Client>, RequestError> {
        let client = Client::new(limiter, ip, now);
        if let Err(limit) = client.count_pending_connection(now) {
            limiter.report_refusal(&client.address, limit, now);
            return Err(RequestError::later(Code::Busy, "too many new connections from this address", RETRY_AFTER));
        }
        Ok(client)
    }

    /// Counts this connection as pending (handshake not completed) for its address, or returns the name of the limit
    /// that it would exceed.
    fn count_pending_connection(&self, now: Instant) -> Result<(), &'static str> {
        if self.address.is_shared {
            return Ok(());
        }
        let (mut state, mut usage) = (self.state.lock(), self.address.usage.lock());
        let pending_max = u64::from(self.limiter.config.address_pending_connections) * usage.limit_multiplier();
        if pending_max > 0 && usage.pending >= pending_max {
            return Err("address_pending_connections");
        }
        if !usage.may_connect(self.limiter.config.address_connects, now) {
            return Err("address_connects");
        }
        usage.pending += 1;
        state.is_pending = true;
        Ok(())
    }

    /// Applies the signed-in user's rate limits to this connection from now on. Only the first call has an effect.
    pub(crate) fn sign_in(&self, claims: &Claims, now: Instant) {
        self.release_pending_connection();
        self.signed_in.get_or_init(|| {
            let is_minted = matches!(claims.role, Role::User | Role::ActAs(_)) && claims.session == 0;
            if matches!(claims.role, Role::Admin | Role::Service(_)) || (is_minted && self.address.is_shared) {
                return UserLimits::Unlimited;
            }
            if !self.address.is_shared {
                self.address.usage.lock().add_user(claims.user);
            }
            UserLimits::Limited(claims.user, self.limiter.users.get(claims.user, now, Mutex::default))
        });
    }

    /// Counts this connection as a guest's. Fails if its address has too many.
    pub(crate) fn admit_guest(&self, now: Instant) -> Result<(), RequestError> {
        let (mut usage, most) = (self.address.usage.lock(), u64::from(self.limiter.config.address_guests));
        if !self.address.is_shared && most > 0 && usage.guests >= most {
            drop(usage);
            self.limiter.report_refusal(&self.address, "address_guests", now);
            return Err(RequestError::later(Code::Busy, "too many guests from this address: sign in", RETRY_AFTER));
        }
        usage.guests += u64::from(self.signed_in.set(UserLimits::Guest).is_ok());
        drop(usage);
        self.release_pending_connection();
        Ok(())
    }

    fn release_pending_connection(&self) {
        if std::mem::take(&mut self.state.lock().is_pending) {
            self.address.usage.lock().pending -= 1;
        }
    }

    /// Charges a request to the rate limits and returns `None` if it may start. Otherwise returns how long to wait
    /// before calling again.
    pub(crate) fn charge_or_delay(&self, operation: Option<Operation>, body: &[u8], now: Instant) -> Option<Duration> {
        let user = match self.signed_in.get() {
            Some(UserLimits::Limited(_, traffic)) => Some(traffic),
            Some(UserLimits::Guest) => None,
            None if !self.address.is_shared => None,
            _ => return None,
        };
        let (config, cost) = (&self.limiter.config, cost_of(operation, body, self.limiter.limits.batch_messages));
        let mut state = self.state.lock();
        let mut user = user.map(|traffic| traffic.lock());
        let mut address = (!self.address.is_shared).then(|| self.address.usage.lock());
        let allowances = address.as_ref().map_or(1, |usage| usage.limit_multiplier());
        let user_rates = [config.user_requests, config.user_messages, config.user_bytes];
        let address_rates = [config.address_requests, config.address_messages, config.address_bytes]
            .map(|rate| rate.multiplied_by(allowances));
        let waits = [
            ("connection", state.requests.wait(config.connection_requests, now)),
            ("user", user.as_ref().and_then(|traffic| traffic.wait(user_rates, cost, now))),
            ("address", address.as_ref().and_then(|usage| usage.traffic.wait(address_rates, cost, now))),
        ];
        if let Some((scope, wait @ Some(_))) = waits.into_iter().max_by_key(|(_, wait)| *wait) {
            metrics::counter!("skein_backpressure_pauses_total", "scope" => scope).increment(1);
            return wait;
        }
        state.requests.charge(config.connection_requests, 1, now);
        if let Some(traffic) = &mut user {
            traffic.charge(user_rates, cost, now);
        }
        if let Some(usage) = &mut address {
            usage.traffic.charge(address_rates, cost, now);
        }
        None
    }

    /// When the connection must have completed `hello`, or `None` if it has.
    pub(crate) fn hello_deadline(&self) -> Option<Instant> {
        let handshake = Duration::from_secs(self.limiter.limits.handshake_seconds);
        let timeout = self.limiter.config.hello_timeout.0.max(handshake);
        self.signed_in.get().is_none().then(|| self.state.lock().hello_timeout_from + timeout)
    }

    /// Restarts the time limit for sending the `hello` handshake. Called when the client has obtained authentication
    /// tokens.
    pub(crate) fn restart_hello_timeout(&self, now: Instant) {
        self.state.lock().hello_timeout_from = now;
    }

    /// Waits for a memory permit to buffer a frame of this size from a connection that has not completed the `hello`
    /// handshake.
    pub(crate) async fn large_frame_permit(&self, bytes: u32) -> LargeFramePermit {
        let of_address = match self.address.is_shared {
            true => None,
            false => Arc::clone(&self.address.large_frames).acquire_owned().await.ok(),
        };
        let of_gateway = Arc::clone(&self.limiter.large_frame_bytes).acquire_many_owned(bytes).await.ok();
        LargeFramePermit { _of_address: of_address, _of_gateway: of_gateway }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.release_pending_connection();
        match self.signed_in.get() {
            Some(UserLimits::Limited(user, _)) => self.address.usage.lock().remove_user(*user),
            Some(UserLimits::Guest) => self.address.usage.lock().guests -= 1,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use logstore::id::TimeMs;
    use prost::Message;

    use super::*;
    use crate::wire::proto;

    const PUBLIC_IP: &str = "192.0.2.1";

    fn limiter() -> Arc<Limiter> {
        Limiter::new(&Default::default(), Default::default(), 2)
    }

    fn claims(user: u64, role: Role, session: u64) -> Claims {
        Claims {
            user: UserId(user),
            name: String::new(),
            role,
            session,
            sign_outs: 0,
            minted: 0,
            minter: 0,
            signed_in: TimeMs(0),
            expires: TimeMs(0),
        }
    }

    fn signed_in_client(limiter: &Arc<Limiter>, ip: &str, claims: &Claims, now: Instant) -> Arc<Client> {
        let client = Client::connect(limiter, ip.parse().unwrap(), now).unwrap();
        client.sign_in(claims, now);
        client
    }

    /// Tries 2,000 send requests of 100 messages each, and returns how many start before the rate limit delays one.
    fn count_unthrottled_sends(client: &Client, now: Instant) -> usize {
        let body = proto::Send { messages: vec![Default::default(); 100], ..Default::default() }.encode_to_vec();
        (0..2000).take_while(|_| client.charge_or_delay(Some(Operation::Send), &body, now).is_none()).count()
    }

    #[test]
    fn a_users_messages_are_limited_across_connections_and_reconnects() {
        let (limiter, now, ada) = (limiter(), Instant::now(), claims(1, Role::User, 7));
        assert_eq!(count_unthrottled_sends(&signed_in_client(&limiter, PUBLIC_IP, &ada, now), now), 100);
        let again = signed_in_client(&limiter, "127.0.0.1", &ada, now);
        assert_eq!(count_unthrottled_sends(&again, now), 0);
        assert_eq!(again.charge_or_delay(Some(Operation::History), &[1], now), None);
        assert_eq!(count_unthrottled_sends(&again, now + Duration::from_secs(1)), 10);
        assert_eq!(
            count_unthrottled_sends(&signed_in_client(&limiter, PUBLIC_IP, &claims(2, Role::User, 7), now), now),
            100
        );
    }

    #[test]
    fn only_administrators_and_minted_tokens_at_shared_addresses_are_unlimited() {
        let now = Instant::now();
        let sent = |ip: &str, role, session| {
            count_unthrottled_sends(&signed_in_client(&limiter(), ip, &claims(1, role, session), now), now)
        };
        for ip in ["127.0.0.1", "127.1.0.3", "10.213.0.254", "::1"] {
            assert_eq!((sent(ip, Role::User, 0), sent(ip, Role::User, 7)), (2000, 100), "{ip}");
            assert_eq!(sent(ip, Role::ActAs(1), 0), 2000, "{ip}");
        }
        assert_eq!((sent(PUBLIC_IP, Role::Admin, 0), sent(PUBLIC_IP, Role::User, 0)), (2000, 100));
    }

    #[test]
    fn users_at_one_address_share_its_limit_unless_the_address_is_exempt() {
        let total = |ip: &str| -> usize {
            let (limiter, now) = (limiter(), Instant::now());
            (1..=20)
                .map(|user| {
                    count_unthrottled_sends(&signed_in_client(&limiter, ip, &claims(user, Role::User, 7), now), now)
                })
                .sum()
        };
        assert_eq!((total(PUBLIC_IP), total("10.0.0.1")), (1000, 2000));
    }

    #[test]
    fn request_bytes_and_requests_per_connection_are_rate_limited() {
        let (limiter, now) = (limiter(), Instant::now());
        let started = |client: Arc<Client>, body: &[u8]| {
            (0..60_000).take_while(|_| client.charge_or_delay(Some(Operation::Ping), body, now).is_none()).count()
        };
        assert_eq!(started(signed_in_client(&limiter, PUBLIC_IP, &claims(1, Role::User, 7), now), &[0; 1 << 15]), 1280);
        assert_eq!(started(Client::new(&limiter, PUBLIC_IP.parse().unwrap(), now), &[]), 50_000);
    }

    #[test]
    fn pending_connections_are_limited_per_ipv6_network_until_they_sign_in_or_close() {
        let (limiter, now) = (limiter(), Instant::now());
        let connect = |ip: String| Client::connect(&limiter, ip.parse().unwrap(), now).ok();
        let mut open: Vec<_> = (0..2000).filter_map(|host| connect(format!("2001:db8::{host}"))).collect();
        assert_eq!(open.len(), 1000);
        assert!(connect("2001:db8:0:1::1".into()).is_some());
        open[0].sign_in(&claims(1, Role::User, 7), now);
        open.pop();
        open.extend((0..9).filter_map(|_| connect("2001:db8::1".into())));
        assert_eq!(open.len(), 1001);
        let shared: Vec<_> = (0..20_000).filter_map(|_| connect("127.0.0.1".into())).collect();
        assert_eq!(shared.len(), 20_000);
    }

    #[test]
    fn guests_are_limited_per_address_until_they_leave() {
        let (limiter, now) = (limiter(), Instant::now());
        let guest = |ip: &str| {
            Client::connect(&limiter, ip.parse().unwrap(), now).ok().filter(|client| client.admit_guest(now).is_ok())
        };
        let mut guests: Vec<_> = (0..300).filter_map(|_| guest(PUBLIC_IP)).collect();
        assert_eq!((guests.len(), guests[0].hello_deadline()), (200, None));
        guests.pop();
        assert!(guest(PUBLIC_IP).is_some());
        assert_eq!((0..300).filter_map(|_| guest("10.0.0.1")).collect::<Vec<_>>().len(), 300);
    }

    #[test]
    fn one_address_cannot_take_all_memory_for_large_frames() {
        let (limiter, now) = (limiter(), Instant::now());
        let permits = |ip: &str| -> Vec<LargeFramePermit> {
            let client = Client::new(&limiter, ip.parse().unwrap(), now);
            (0..100).filter_map(|_| client.large_frame_permit(64 << 10).now_or_never()).collect()
        };
        let (public, shared) = (permits(PUBLIC_IP), permits("127.0.0.1"));
        assert_eq!((public.len(), shared.len()), (8, 56));
    }
}
