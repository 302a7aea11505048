//! Limits on wrong passwords and registrations, and fair queueing for password hashing on the core nodes.
//!
//! A password attempt passes through these queues in order, and holds a permit from each until it is answered:
//!
//! ```text
//!   its address and account ──▶ its address ──▶ (suspects, after repeated failures) ──▶ the gateway ──▶ a core
//! ```
//!
//! Invariants:
//!
//! - Only failed attempts count against a login limit, and an unknown account name is treated like a known one.
//! - A password attempt is refused only after failures from the same IP address.
//! - An address in `abuse.shared_addresses` is only paced, and only for an account that is under attack.
//! - However many password attempts one IP address has queued, another address waits behind only a few of them.
//! - An attempt whose turn comes after [`WAIT_MAX`] is told to retry, so that those which reach a core can finish in time.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fanout::text::fold_name;
use fanout::{Code, Limits, RequestError};
use logstore::id::UserId;
use parking_lot::Mutex;
use skein_protocol::operation::Operation;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::bucket::TokenBucket;
use super::client::Client;
use super::lane::AdmissionQueue;
use super::table::{Expiring, LimiterTable};
use crate::auth::Role;
use crate::backend::{Answer, Caller};
use crate::config::Rate;
use crate::wire::body::parse;
use crate::wire::proto;

/// A gateway limits how many password checks it has running on the core nodes at once. This is the lowest that limit
/// can be. Four gateways at this value fill one core node's default queue.
const GATEWAY_CONCURRENCY_MIN: usize = 16;
/// Maximum concurrent password attempts from one IP address that is not in `abuse.shared_addresses`.
const ADDRESS_CONCURRENCY_MAX: usize = 4;
/// Maximum concurrent password attempts from all addresses suspected of guessing passwords, combined.
const SUSPECTED_GUESSER_CONCURRENCY_MAX: usize = 2;
/// Maximum recent failed logins from one IP address for one account. Above this, the address is suspected of guessing
/// passwords. `FAILED_LOGINS_PER_IP_MAX` is the same limit across all accounts.
const FAILED_LOGINS_PER_IP_AND_ACCOUNT_MAX: u64 = 2;
const FAILED_LOGINS_PER_IP_MAX: u64 = 10;
/// While an account is over its limit of failed logins, each further failed login is counted as this many failures.
const FAILURE_COST_UNDER_ATTACK: u64 = 5;
/// The rate of failed logins that is left to a shared address while an account is over its limit.
const SHARED_RATE_UNDER_ATTACK: Rate = Rate::new(1, Duration::from_secs(5));
/// Only this many characters of an account name are compared and logged.
const NAME_CHARS_MAX: usize = 128;
/// The retry delay given to a client when a queue of password attempts is full.
const BUSY_RETRY_AFTER: Duration = Duration::from_secs(1);
/// A core's queue may take as long, which leaves 7 s of a request's 15 s for the hashes.
const WAIT_MAX: Duration = Duration::from_secs(4);

/// Whether an operation makes a core node hash a password.
pub(crate) fn requires_password_hashing(operation: Operation) -> bool {
    matches!(operation, Operation::Login | Operation::Register | Operation::ChangePassword | Operation::DeleteAccount)
}

fn busy_error() -> RequestError {
    RequestError::later(Code::Busy, "too many password checks are in progress; retry later", BUSY_RETRY_AFTER)
}

/// A gateway's queues for password attempts, and its counts of failed attempts.
pub(super) struct PasswordLimiter {
    all: AdmissionQueue,
    suspects: Semaphore,
    /// Failed password attempts per account, keyed by the hash of the [`AttemptTarget`].
    accounts: LimiterTable<u64, Mutex<TokenBucket>>,
    pairs: LimiterTable<(IpAddr, u64), AddressAccountState>,
    hasher: RandomState,
    running: usize,
    waiting: usize,
}

/// The queue and the failure count for password attempts from one IP address on one account.
struct AddressAccountState {
    failures: Mutex<TokenBucket>,
    /// The failures while the account was over its limit. Only a shared address is held to these.
    failures_under_attack: Mutex<TokenBucket>,
    lane: AdmissionQueue,
}

impl PasswordLimiter {
    pub(super) fn new(limits: &Limits, workers: usize) -> PasswordLimiter {
        let (running, waiting) =
            (GATEWAY_CONCURRENCY_MIN.max(2 * workers), limits.password_queue.min(1 << 20) as usize);
        PasswordLimiter {
            all: AdmissionQueue::new(running, 16 * waiting),
            suspects: Semaphore::new(SUSPECTED_GUESSER_CONCURRENCY_MAX),
            accounts: LimiterTable::new(),
            pairs: LimiterTable::new(),
            hasher: RandomState::new(),
            running,
            waiting,
        }
    }

    /// Creates the password attempt queue of an IP address. It is longer than the per-account queue, so attempts on one
    /// account cannot fill it.
    pub(super) fn new_address_queue(&self, is_shared: bool) -> AdmissionQueue {
        AdmissionQueue::new(
            if is_shared { self.running } else { ADDRESS_CONCURRENCY_MAX },
            self.running + 2 * self.waiting,
        )
    }

    fn new_address_account_state(&self) -> AddressAccountState {
        let lane = AdmissionQueue::new(self.running / 2, self.waiting);
        AddressAccountState { failures: Mutex::default(), failures_under_attack: Mutex::default(), lane }
    }
}

impl Expiring for AddressAccountState {
    fn has_expired(&self, now: Instant) -> bool {
        self.failures.has_expired(now) && self.failures_under_attack.has_expired(now)
    }
}

impl Expiring for Mutex<TokenBucket> {
    fn has_expired(&self, now: Instant) -> bool {
        self.lock().is_full(now)
    }
}

/// The account or invite code that a password attempt is checked against.
#[derive(Debug, Hash, PartialEq, Eq)]
enum AttemptTarget {
    /// An account, identified by its normalized name, which is the same for all spellings of the name.
    Name(String),
    /// The password attempt is against the account of this user, who is already signed in.
    User(UserId),
    /// A registration, in which the secret that could be guessed is the invite code (if the server requires one).
    Registration,
}

impl AttemptTarget {
    /// Returns the account or invite code against which a request's secret is checked, together with a name for it to
    /// use in log messages.
    fn from_request(
        caller: Caller,
        operation: Operation,
        body: &Bytes,
    ) -> Result<(AttemptTarget, String), RequestError> {
        match operation {
            Operation::Login => {
                let login: proto::Login = parse(body.clone())?;
                let name: String = login.name.trim().chars().take(NAME_CHARS_MAX).collect();
                Ok((AttemptTarget::Name(fold_name(&name)), name))
            }
            Operation::Register => Ok((AttemptTarget::Registration, String::new())),
            _ => Ok((AttemptTarget::User(caller.user), caller.user.to_string())),
        }
    }
}

/// A request that makes a core node hash a password, and that has been admitted to the password queues.
pub(crate) struct PasswordAttempt {
    client: Arc<Client>,
    operation: Operation,
    account: u64,
    account_name: String,
    pair: Arc<AddressAccountState>,
    places: [Option<OwnedSemaphorePermit>; 3],
}

impl PasswordAttempt {
    /// Applies the password limits to a request, and either admits it to the password hashing queues or refuses it.
    /// Returns `None` if the request hashes no password or comes from an administrator.
    pub(crate) fn begin(
        client: &Arc<Client>,
        caller: Caller,
        operation: Operation,
        body: &Bytes,
    ) -> Result<Option<PasswordAttempt>, RequestError> {
        if !requires_password_hashing(operation) || caller.role == Role::Admin {
            return Ok(None);
        }
        let (gate, now) = (&client.limiter.passwords, Instant::now());
        let (target, account_name) = AttemptTarget::from_request(caller, operation, body)?;
        let account = gate.hasher.hash_one(target);
        let pair = gate.pairs.get((client.address.ip, account), now, || gate.new_address_account_state());
        let (client, places) = (Arc::clone(client), Default::default());
        let mut attempt = PasswordAttempt { client, operation, account, account_name, pair, places };
        attempt.check_limits(now)?;
        attempt.reserve_attempt_queue_slots()?;
        Ok(Some(attempt))
    }

    fn reserve_attempt_queue_slots(&mut self) -> Result<(), RequestError> {
        let address = &self.client.address.passwords;
        // Each IP address may always have one password attempt waiting, even if other addresses have filled the
        // gateway's queue.
        let is_first = address.is_empty();
        self.places = [self.pair.lane.try_enter(), address.try_enter(), self.client.limiter.passwords.all.try_enter()];
        if is_first || self.places.iter().all(Option::is_some) {
            return Ok(());
        }
        Err(busy_error())
    }

    /// Waits for this attempt's permits, then awaits the core node's response and counts the outcome against the
    /// limits.
    pub(crate) async fn run(self, answer: impl Future<Output = Answer>) -> Answer {
        let (gate, queued) = (&self.client.limiter.passwords, tokio::time::Instant::now());
        let _of_pair = self.pair.lane.acquire_run_permit().await;
        let _of_address = self.client.address.passwords.acquire_run_permit().await;
        let _of_suspects =
            if self.is_suspected_of_guessing(Instant::now()) { gate.suspects.acquire().await.ok() } else { None };
        // Check the rate limits again, because password attempts that were ahead in the queue may have exhausted one in
        // the meantime.
        self.check_limits(Instant::now())?;
        let _of_gateway = gate.all.acquire_run_permit().await;
        if queued.elapsed() > WAIT_MAX {
            return Err(busy_error());
        }
        let answer = answer.await;
        match &answer {
            Ok(_) if self.operation == Operation::Register => self.count_registration(Instant::now()),
            Err(fault) if matches!(fault.code, Code::BadCredentials | Code::BadInvite) => {
                self.count_failure(Instant::now())
            }
            _ => {}
        }
        answer
    }

    /// Refuses the password attempt if the client's IP address has exceeded a limit.
    fn check_limits(&self, now: Instant) -> Result<(), RequestError> {
        let Some((limit, what, wait)) = self.exceeded_limit(now) else { return Ok(()) };
        self.client.limiter.report_refusal(&self.client.address, limit, now);
        let seconds = wait.as_secs() + 1;
        let message = format!("too many {what} from this address; retry in {seconds} s");
        Err(RequestError::later(Code::RateLimited, message, Duration::from_secs(seconds)))
    }

    /// Returns the exceeded limit with the longest wait: its name, a description of what it counts, and the wait.
    fn exceeded_limit(&self, now: Instant) -> Option<(&'static str, &'static str, Duration)> {
        if self.client.address.is_shared {
            let wait = self.pair.failures_under_attack.lock().wait(SHARED_RATE_UNDER_ATTACK, now)?;
            return Some(("account_login_failures", "failed attempts", wait));
        }
        let config = &self.client.limiter.config;
        let of_pair = self.pair.failures.lock().wait(config.address_account_login_failures, now);
        let usage = self.client.address.usage.lock();
        let of_address =
            usage.failures.wait(config.address_login_failures.multiplied_by(usage.limit_multiplier()), now);
        let registrations =
            usage.registrations.wait(config.address_registrations.multiplied_by(usage.limit_multiplier()), now);
        let waits = [
            ("address_account_login_failures", "failed attempts", of_pair),
            ("address_login_failures", "failed attempts", of_address),
            ("address_registrations", "registrations", registrations.filter(|_| self.operation == Operation::Register)),
        ];
        waits.into_iter().filter_map(|(limit, what, wait)| Some((limit, what, wait?))).max_by_key(|(.., wait)| *wait)
    }

    fn is_suspected_of_guessing(&self, now: Instant) -> bool {
        self.is_guessing_one_account(now) || (!self.client.address.is_shared && self.is_guessing_across_accounts(now))
    }

    fn is_guessing_one_account(&self, now: Instant) -> bool {
        let rate = self.client.limiter.config.address_account_login_failures;
        self.pair.failures.lock().token_deficit_exceeds(rate, FAILED_LOGINS_PER_IP_AND_ACCOUNT_MAX, now)
    }

    fn is_guessing_across_accounts(&self, now: Instant) -> bool {
        let rate = self.client.limiter.config.address_login_failures;
        self.client.address.usage.lock().failures.token_deficit_exceeds(rate, FAILED_LOGINS_PER_IP_MAX, now)
    }

    fn count_registration(&self, now: Instant) {
        let mut usage = self.client.address.usage.lock();
        let rate = self.client.limiter.config.address_registrations.multiplied_by(usage.limit_multiplier());
        usage.registrations.charge_unless_empty(rate, 1, now);
    }

    fn count_failure(&self, now: Instant) {
        let (limiter, address) = (&self.client.limiter, &self.client.address);
        let config = &limiter.config;
        let is_under_attack = {
            let account = limiter.passwords.accounts.get(self.account, now, Mutex::default);
            let mut failures = account.lock();
            let is_empty = failures.wait(config.account_login_failures, now).is_some();
            failures.charge_unless_empty(config.account_login_failures, 1, now);
            is_empty
        };
        if is_under_attack && address.is_shared {
            self.pair.failures_under_attack.lock().charge(SHARED_RATE_UNDER_ATTACK, 1, now);
        }
        let cost = if is_under_attack { FAILURE_COST_UNDER_ATTACK } else { 1 };
        self.pair.failures.lock().charge_unless_empty(config.address_account_login_failures, cost, now);
        {
            let mut usage = address.usage.lock();
            let rate = config.address_login_failures.multiplied_by(usage.limit_multiplier());
            usage.failures.charge_unless_empty(rate, 1, now);
        }
        self.report_failure(now);
    }

    /// Counts a failed attempt, and logs repeated failures. An account name that failed only once is not logged,
    /// because it may be a password that was typed into the wrong field.
    fn report_failure(&self, now: Instant) {
        let (address, operation) = (&self.client.address, self.operation.name());
        metrics::counter!("skein_login_failures_total").increment(1);
        let account = self.is_guessing_one_account(now).then_some(&self.account_name);
        if (account.is_some() || self.is_guessing_across_accounts(now))
            && self.client.limiter.log_rate_allows_address(address, now)
        {
            let account = account.map(tracing::field::debug);
            tracing::warn!(address = %address.ip, account, operation, "repeated failed login attempts");
        }
    }
}

#[cfg(test)]
mod tests;
