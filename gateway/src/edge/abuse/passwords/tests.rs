use std::future::{pending, ready};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Waker};

use futures::FutureExt;

use super::*;
use crate::edge::abuse::Limiter;
use crate::wire::body::encode;

const PUBLIC_IP: &str = "192.0.2.1";

fn limiter() -> Arc<Limiter> {
    Limiter::new(&Default::default(), Default::default(), 2)
}

fn begin(limiter: &Arc<Limiter>, ip: &str, operation: Operation, name: &str) -> Result<PasswordAttempt, Code> {
    let client = Client::new(limiter, ip.parse().unwrap(), Instant::now());
    let body = encode(&proto::Login { name: name.into(), password: String::new() }).freeze();
    PasswordAttempt::begin(&client, Caller::NOBODY, operation, &body).map(Option::unwrap).map_err(|fault| fault.code)
}

/// Runs a password attempt against a fake core node, which refuses it with `code` if one is given. Returns whether the
/// attempt reached that node.
fn reaches_core(attempt: Result<PasswordAttempt, Code>, code: Option<Code>) -> bool {
    let answer = code.map_or(Ok(Bytes::new()), |code| Err(RequestError::new(code, "refused")));
    attempt.is_ok_and(|attempt| attempt.run(ready(answer.clone())).now_or_never().unwrap() == answer)
}

fn try_wrong_password(limiter: &Arc<Limiter>, ip: &str, name: &str) -> bool {
    reaches_core(begin(limiter, ip, Operation::Login, name), Some(Code::BadCredentials))
}

fn log_in(limiter: &Arc<Limiter>, ip: &str, name: &str) -> bool {
    reaches_core(begin(limiter, ip, Operation::Login, name), None)
}

type QueuedAttempt<'a> = Pin<Box<dyn Future<Output = Answer> + 'a>>;

/// Queues a login that is never answered. Increments `at_core` if the login passes the queues and reaches the core
/// node.
fn queue_unanswered_login<'a>(
    limiter: &Arc<Limiter>,
    ip: &str,
    name: &str,
    at_core: &'a AtomicUsize,
) -> Option<QueuedAttempt<'a>> {
    let mut queued: QueuedAttempt<'a> = Box::pin(begin(limiter, ip, Operation::Login, name).ok()?.run(async move {
        at_core.fetch_add(1, Ordering::Relaxed);
        pending::<Answer>().await
    }));
    assert!(queued.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    Some(queued)
}

#[test]
fn an_address_gets_ten_guesses_at_an_account_however_it_is_spelled() {
    let limiter = limiter();
    let names = ["alice", "ALICE", " Alice", "\u{ff41}lice"];
    assert_eq!(names.iter().cycle().take(40).filter(|name| try_wrong_password(&limiter, PUBLIC_IP, name)).count(), 10);
    assert_eq!(begin(&limiter, PUBLIC_IP, Operation::Login, "alice").err(), Some(Code::RateLimited));
    assert!(log_in(&limiter, PUBLIC_IP, "bob") && log_in(&limiter, "192.0.2.2", "alice"));
}

#[test]
fn an_address_gets_a_hundred_guesses_in_all_and_any_number_of_correct_logins() {
    let limiter = limiter();
    assert!((0..500).all(|_| log_in(&limiter, PUBLIC_IP, "alice")));
    assert!((0..100).all(|user| try_wrong_password(&limiter, PUBLIC_IP, &format!("user{user}"))));
    assert!((100..200).any(|user| !try_wrong_password(&limiter, PUBLIC_IP, &format!("user{user}"))));
}

#[test]
fn guessing_from_many_addresses_leaves_each_fewer_attempts_and_does_not_lock_the_account() {
    let limiter = limiter();
    let guesses =
        |host: u8| (0..20).filter(|_| try_wrong_password(&limiter, &format!("192.0.2.{host}"), "alice")).count();
    assert_eq!((1..=12).map(guesses).collect::<Vec<_>>(), [10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 2, 2]);
    assert!(try_wrong_password(&limiter, "198.51.100.1", "alice") && log_in(&limiter, "198.51.100.1", "alice"));
}

#[test]
fn registrations_and_wrong_invite_codes_are_limited_but_less_at_a_shared_address() {
    let accepted = |ip: &str, code| {
        let limiter = limiter();
        (0..300).filter(|_| reaches_core(begin(&limiter, ip, Operation::Register, ""), code)).count()
    };
    assert_eq!((accepted(PUBLIC_IP, None), accepted(PUBLIC_IP, Some(Code::BadInvite))), (100, 10));
    assert_eq!((accepted("10.0.0.1", None), accepted("10.0.0.1", Some(Code::BadInvite))), (300, 101));
}

#[test]
fn one_address_runs_only_a_few_attempts_at_once_and_has_a_bounded_queue() {
    let (limiter, at_core) = (limiter(), AtomicUsize::new(0));
    let queued: Vec<_> = (0..500)
        .filter_map(|user| queue_unanswered_login(&limiter, PUBLIC_IP, &format!("u{user}"), &at_core))
        .collect();
    assert_eq!((queued.len(), at_core.load(Ordering::Relaxed)), (148, ADDRESS_CONCURRENCY_MAX));
    assert!(log_in(&limiter, "192.0.2.2", "alice"));
}

#[test]
fn behind_an_unconfigured_balancer_an_account_under_attack_gets_one_guess_every_few_seconds() {
    let limiter = limiter();
    let earlier = begin(&limiter, "10.0.0.1", Operation::Login, "alice").unwrap();
    assert_eq!((0..500).filter(|_| try_wrong_password(&limiter, "10.0.0.1", "alice")).count(), 101);
    assert!(log_in(&limiter, "10.0.0.1", "bob") && log_in(&limiter, "10.0.0.2", "alice"));
    assert_eq!(earlier.exceeded_limit(Instant::now() + SHARED_RATE_UNDER_ATTACK.period), None);
}

#[test]
fn behind_an_unconfigured_balancer_the_first_guesses_are_slowed_and_lock_nobody_out() {
    let (limiter, at_core) = (limiter(), AtomicUsize::new(0));
    assert!((0..100).all(|_| try_wrong_password(&limiter, "10.0.0.1", "alice")));
    assert!(log_in(&limiter, "10.0.0.1", "alice"));
    let queued: Vec<_> =
        (0..500).filter_map(|_| queue_unanswered_login(&limiter, "10.0.0.1", "alice", &at_core)).collect();
    assert_eq!((queued.len(), at_core.load(Ordering::Relaxed)), (72, SUSPECTED_GUESSER_CONCURRENCY_MAX));
    assert!(log_in(&limiter, "10.0.0.1", "bob"));
}

#[test]
fn suspected_addresses_share_two_permits_and_cannot_fill_the_queue_for_others() {
    let (limiter, at_core) = (limiter(), AtomicUsize::new(0));
    let addresses: Vec<_> = (1..=50).map(|host| format!("192.0.2.{host}")).collect();
    for ip in &addresses {
        assert!((0..3).all(|_| try_wrong_password(&limiter, ip, ip)));
    }
    let attempts = addresses.iter().cycle().take(3000);
    let queued: Vec<_> = attempts.filter_map(|ip| queue_unanswered_login(&limiter, ip, ip, &at_core)).collect();
    assert_eq!((queued.len(), at_core.load(Ordering::Relaxed)), (1040, SUSPECTED_GUESSER_CONCURRENCY_MAX));
    assert!(log_in(&limiter, "198.51.100.1", "alice"));
}
