use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use fanout::service::{RefreshToken, Services, SessionCheck, SessionGrant};
use fanout::{Code, Limits};
use logstore::id::{ConversationId, TimeMs, UserId};
use sequencer::state::{Credential, SessionDevice, SessionRow, name_home};
use sequencer::{AccountSeed, Clock, Command, Level, Outcome, SystemClock};
use skein_test_support::{TIMEOUT, wait_for};

use crate::removals::FrozenClock;
use crate::world::{World, all, id_now};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registered_account_signs_in_with_its_password_only() {
    let world = World::new().await;
    let accounts = &world.services.accounts;
    let registered = accounts.register("ann", "correct horse", id_now()).await.unwrap();
    let signed_in = accounts.login("ann", "correct horse").await.unwrap();
    assert_eq!(signed_in.user, registered.user);
    assert_ne!(signed_in.session, registered.session);
    for (name, password) in [("ann", "wrong horse"), ("ben", "correct horse"), ("ann", ""), ("", "correct horse")] {
        assert_eq!(accounts.login(name, password).await.unwrap_err().code, Code::BadCredentials, "{name} {password}");
    }
    assert_eq!(
        accounts.find_names(&["ann".into(), "ben".into()]).await.unwrap(),
        vec![(registered.user, "ann".into())]
    );
    assert_eq!(accounts.find_ids(&[registered.user, UserId(5)]).await.unwrap(), vec![(registered.user, "ann".into())]);
    assert_eq!(accounts.find_ids(&[UserId(0), UserId(u64::MAX)]).await.unwrap(), vec![]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_registration_is_idempotent_and_needs_the_password() {
    let world = World::new().await;
    let accounts = &world.services.accounts;
    let request = id_now();
    let first = accounts.register("ann", "correct horse", request).await.unwrap();
    let again = accounts.register("ann", "correct horse", request).await.unwrap();
    assert_eq!(again.user, first.user);
    let thief = accounts.register("ann", "another horse", request).await.unwrap_err();
    assert_eq!(thief.code, Code::BadCredentials);
    let other = accounts.register("ann", "correct horse", id_now()).await.unwrap_err();
    assert_eq!(other.code, Code::NameTaken);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_concurrent_claims_of_one_name_do_not_both_succeed() {
    let world = World::new().await;
    let accounts = &world.services.accounts;
    let (a, b) = tokio::join!(
        accounts.register("ann", "first password", id_now()),
        accounts.register("ann", "second password", id_now()),
    );
    let codes: Vec<Option<Code>> = [&a, &b].map(|r| r.as_ref().err().map(|fault| fault.code)).to_vec();
    assert!(codes == [None, Some(Code::NameTaken)] || codes == [Some(Code::NameTaken), None], "{codes:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refresh_secret_rotates_once_and_reusing_it_ends_the_session() {
    let world = World::new().await;
    let accounts = &world.services.accounts;
    let first = accounts.register("ann", "correct horse", id_now()).await.unwrap();
    let second = accounts.refresh(first.user, first.session, first.secret).await.unwrap();
    assert_eq!((second.user, second.session, second.name.as_str()), (first.user, first.session, "ann"));
    assert_ne!(second.secret, first.secret);
    let again = accounts.refresh(first.user, first.session, first.secret).await.unwrap();
    assert_eq!(again.secret, second.secret, "the answer was lost");
    let third = accounts.refresh(first.user, first.session, second.secret).await.unwrap();
    for secret in [first.secret, third.secret] {
        let over = accounts.refresh(first.user, first.session, secret).await.unwrap_err();
        assert_eq!(over.code, Code::SessionOver);
    }
    let late = accounts.login("ann", "correct horse").await.unwrap();
    accounts.refresh(late.user, late.session, late.secret).await.unwrap();
    world.later(Duration::from_secs(31)).await;
    if world.sequencer.level() < sequencer::Level::EIGHTH {
        assert_eq!(accounts.refresh(late.user, late.session, late.secret).await.unwrap_err().code, Code::SessionOver);
        world.sequencer.upgrade_shard_formats(sequencer::Level::NEWEST).await.unwrap();
    }
    let late = accounts.login("ann", "correct horse").await.unwrap();
    let lost = accounts.refresh(late.user, late.session, late.secret).await.unwrap();
    world.later(Duration::from_secs(31)).await;
    let retried = accounts.refresh(late.user, late.session, late.secret).await.unwrap();
    let token = |grant: &SessionGrant| RefreshToken {
        branch: grant.branch,
        ..RefreshToken::new(grant.user, grant.session, grant.secret)
    };
    for (grant, lifetime_ms, is_in_time) in [(&late, 3_600_000, true), (&late, 0, false), (&lost, 3_600_000, false)] {
        world.later(Duration::from_secs(1)).await;
        let expired = RefreshToken { expired_after_ms: Some(lifetime_ms), ..token(grant) };
        assert_eq!(accounts.is_in_time(&expired).await.unwrap(), is_in_time);
    }
    let next = accounts.exchange(&token(&retried)).await.unwrap();
    for (grant, why) in [(&lost, "two parties hold the session"), (&next, "it has ended for both")] {
        assert_eq!(accounts.exchange(&token(grant)).await.unwrap_err().code, Code::SessionOver, "{why}");
    }
    for user in [UserId(0), UserId(77), UserId(u64::MAX), UserId(ConversationId::ID_LIMIT)] {
        assert_eq!(accounts.refresh(user, 1, [0; 32]).await.unwrap_err().code, Code::SessionOver);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_from_a_refresh_that_a_restore_has_lost_is_refused_without_ending_its_session() {
    let world = World::new().await;
    let accounts = &world.services.accounts;
    let grant = accounts.register("ann", "correct horse", id_now()).await.unwrap();
    world.later(Duration::from_secs(60)).await;
    let issued_after = |ms: u64| RefreshToken {
        issued: TimeMs(grant.expires.0 - SessionRow::LIFETIME_MS + ms),
        ..RefreshToken::new(grant.user, grant.session, [7; 32])
    };
    // The token that is no newer than the session counts as reused, and ends it.
    let (lost, reused) = ((45_000, Code::Unauthenticated), (0, Code::SessionOver));
    for (ms, code) in [lost, lost, reused, (45_000, Code::SessionOver)] {
        assert_eq!(accounts.exchange(&issued_after(ms)).await.unwrap_err().code, code);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sign_in_that_races_with_a_password_change_is_refused() {
    let world = World::new().await;
    let accounts = &world.services.accounts;
    let ann = accounts.register("ann", "correct horse", id_now()).await.unwrap();
    let mut login = std::pin::pin!(accounts.login("ann", "correct horse"));
    let waits = std::future::poll_fn(|context| Poll::Ready(login.as_mut().poll(context).is_pending())).await;
    assert!(waits, "a hash takes its time");
    accounts.reset_password(ann.user, "another horse", 0).await.unwrap();
    assert_eq!(login.await.unwrap_err().code, Code::BadCredentials);
    accounts.login("ann", "another horse").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_two_concurrent_password_changes_is_refused() {
    let world = World::new().await;
    let accounts = &world.services.accounts;
    let ann = accounts.register("ann", "correct horse", id_now()).await.unwrap();
    let change = |new: &'static str| accounts.change_password(ann.user, "correct horse", new, ann.session);
    let (first, second) = tokio::join!(change("first horse"), change("second horse"));
    let is_first = first.is_ok();
    let refused = if is_first { second } else { first };
    assert_eq!(refused.unwrap_err().code, Code::BadCredentials);
    accounts.login("ann", if is_first { "first horse" } else { "second horse" }).await.unwrap();
    change(if is_first { "first horse" } else { "second horse" }).await.expect("asked twice it is done once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lookup_returns_the_name_as_the_account_registered_it() {
    let world = World::new().await;
    let [ann] = world.users(["Ann"]).await;
    let found = world.services.accounts.find_names(&["\u{ff21}nn".into()]).await.unwrap();
    assert_eq!(found, [(ann, "Ann".to_owned())]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_blocks_its_lookalikes_and_is_found_in_any_case() {
    let world = World::new().await;
    let accounts = &world.services.accounts;
    let alice = accounts.register("Alice", "correct horse", id_now()).await.unwrap().user;
    let cyrillic = "\u{430}\u{4c0}\u{456}\u{441}\u{435}";
    for name in ["Alice", "alice", "ALICE", "AIice", cyrillic] {
        let refused = accounts.register(name, "correct horse", id_now()).await.unwrap_err();
        assert_eq!(refused.code, Code::NameTaken, "{name}");
        let imported = accounts.import(vec![(name.to_owned(), String::new())]).await.remove(0);
        let found = accounts.find_names(&[name.to_owned()]).await.unwrap();
        if name.eq_ignore_ascii_case("alice") {
            let signed_in = accounts.login(name, "correct horse").await.unwrap();
            assert_eq!((signed_in.user, signed_in.name.as_str()), (alice, "Alice"));
            assert_eq!((imported, found), (Ok(alice), vec![(alice, "Alice".to_owned())]), "{name}");
        } else {
            assert_eq!((imported.unwrap_err().code, found), (Code::NameTaken, vec![]), "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_that_resembles_another_in_its_original_case_is_refused() {
    let world = World::new().await;
    let accounts = &world.services.accounts;
    for (name, alike) in [("Ian", "lan"), ("\u{391}\u{39d}\u{39d}\u{391}", "anna")] {
        accounts.register(name, "correct horse", id_now()).await.unwrap();
        let held = world.replica_of(name_home(alike)).wait_for(TIMEOUT, |state| state.name(alike).map(|_| ()));
        held.await.expect("it is held");
        let refused = accounts.register(alike, "correct horse", id_now()).await.unwrap_err();
        assert_eq!(refused.code, Code::NameTaken, "{alike}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_created_before_the_lookalike_name_check_keeps_its_name() {
    let world = World::standalone().await;
    let accounts = &world.services.accounts;
    let ben = accounts.register("ben", "correct horse", id_now()).await.unwrap().user;
    let home = world.replica_of(ConversationId::system(ben));
    let password_phc =
        home.look(|state, _| state.user(ben).map(|row| row.password_phc.clone())).await.unwrap().unwrap();
    let (seed, request) = (AccountSeed { password_phc }, id_now());
    let claim = Command::ClaimName { name: "Alice".into(), looks: Vec::new(), seed, request };
    let outcome = world.replica_of(name_home("Alice")).execute(claim).await.unwrap();
    let Outcome::Claimed { user: alice, .. } = outcome else { panic!("{outcome:?}") };

    let again = accounts.register("Alice", "correct horse", request).await.unwrap();
    assert_eq!(again.user, alice, "whose answer was lost asks again, after the node has become newer");
    assert_eq!(accounts.register("Alice", "correct horse", id_now()).await.unwrap_err().code, Code::NameTaken);
    assert_eq!(world.users(["Alice"]).await, [alice]);

    let other = accounts.register("alice", "another horse", id_now()).await.unwrap().user;
    assert_ne!(other, alice, "of an old name only the letters are known by which it was claimed");
    assert_eq!(accounts.login("Alice", "correct horse").await.unwrap().user, alice);
    assert_eq!(accounts.login("alice", "another horse").await.unwrap().user, other);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_cannot_take_the_name_of_a_deleted_account() {
    let world = World::new().await;
    let [ann] = world.users(["ann"]).await;
    world.services.delete_account(ann, false).await.unwrap();
    let names = ["ann", "ben"].map(|name| (name.to_owned(), String::new())).to_vec();
    let answers = world.services.accounts.import(names).await;
    assert_eq!(answers[0].as_ref().unwrap_err().code, Code::NameTaken);
    assert!(answers[1].is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_names_and_passwords_are_refused() {
    let world = World::new().await;
    let accounts = &world.services.accounts;
    for name in ["", "a/b", " ann", &"x".repeat(65)] {
        assert_eq!(accounts.register(name, "correct horse", id_now()).await.unwrap_err().code, Code::BadName);
    }
    for password in ["short", &"x".repeat(1025)] {
        assert_eq!(accounts.register("ann", password, id_now()).await.unwrap_err().code, Code::BadPassword);
    }
    assert_eq!(accounts.login("ann", &"x".repeat(100_000)).await.unwrap_err().code, Code::BadCredentials);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_lookup_over_the_size_limit_is_refused() {
    let world = World::with_limits(fanout::Limits { find_users: 2, ..Default::default() }).await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let accounts = &world.services.accounts;
    let names = ["ann", "nobody", "cam"].map(str::to_owned);
    assert_eq!(accounts.find_names(&names[..2]).await.unwrap(), [(ann, "ann".to_owned())]);
    assert_eq!(accounts.find_names(&names).await.unwrap_err().code, Code::TooMany);
    assert_eq!(accounts.find_ids(&[ben, cam]).await.unwrap().len(), 2);
    assert_eq!(accounts.find_ids(&[ann, ben, cam]).await.unwrap_err().code, Code::TooMany);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bulk_import_of_thousands_of_accounts_is_idempotent() {
    let world = World::new().await;
    let names: Vec<(String, String)> = (0..3000).map(|n| (format!("user-{n}"), String::new())).collect();
    let users: Vec<UserId> =
        world.services.accounts.import(names.clone()).await.into_iter().map(Result::unwrap).collect();
    let mut distinct = users.clone();
    distinct.sort_unstable();
    distinct.dedup();
    assert_eq!(distinct.len(), users.len());
    let again: Vec<UserId> = world.services.accounts.import(names).await.into_iter().map(Result::unwrap).collect();
    assert_eq!(again, users);
    assert_eq!(world.services.accounts.find_ids(&users[..500]).await.unwrap().len(), 500);
    assert_eq!(world.services.accounts.find_ids(&users[..501]).await.unwrap_err().code, Code::TooMany);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_returns_a_result_for_each_input() {
    let world = World::new().await;
    let ann = world.services.accounts.register("ann", "correct horse", id_now()).await.unwrap();
    let phc = "$argon2id$v=19$m=19456,t=2,p=1$c2tlaW4ubm9ib2R5LnNhbHQ$2QmO2jBzXG7l2n4Tq0m1c1VdJm9iG7hQm3d1mYxk0yE";
    let dear = phc.replace("m=19456", "m=4000000");
    let inputs = [("ann", ""), ("", ""), ("ben", "plain text"), ("cam", phc), ("cam", phc), ("dee", &dear)];
    let inputs = inputs.map(|(name, phc)| (name.to_string(), phc.to_string())).to_vec();
    let answers = world.services.accounts.import(inputs).await;
    let codes: Vec<Option<Code>> = answers.iter().map(|a| a.as_ref().err().map(|f| f.code)).collect();
    assert_eq!(codes, [None, Some(Code::BadName), Some(Code::BadField), None, None, Some(Code::BadField)]);
    assert_eq!(answers[0], Ok(ann.user));
    assert_eq!(answers[3], answers[4]);
    let unknown = world.services.accounts.login("ben", "plain text").await.unwrap_err();
    assert_eq!(unknown.code, Code::BadCredentials);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_without_a_password_refuses_sign_in() {
    let world = World::new().await;
    world.users(["ann"]).await;
    for password in ["", "anything at all"] {
        let fault = world.services.accounts.login("ann", password).await.unwrap_err();
        assert_eq!(fault.code, Code::BadCredentials);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn password_checks_beyond_the_queue_limit_get_a_retry_delay() {
    let world = World::with_limits(Limits { password_queue: 1, ..Limits::default() }).await;
    let accounts = &world.services.accounts;
    let cores = std::thread::available_parallelism().unwrap().get();
    let attempts = (0..cores + 8).map(|_| accounts.login("nobody", "some password"));
    let faults: Vec<_> = all(attempts).await.into_iter().map(Result::unwrap_err).collect();
    let busy = faults.iter().filter(|fault| fault.code == Code::Busy).count();
    assert!(busy > 0 && busy < faults.len(), "{faults:?}");
    assert!(faults.iter().filter(|f| f.code == Code::Busy).all(|f| !f.retry_after.is_zero()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_identity_whose_binding_is_lost_gets_back_only_the_account_created_for_it() {
    let identity = |subject: &str| fanout::issuers::Identity {
        issuer: "issuer".into(),
        subject: subject.into(),
        name: "ann".into(),
        may_be_new: true,
    };
    let name_shard = |world: &World| world.replica_of(name_home("ann")).clone();
    let before = World::new().await;
    before.services.accounts.sign_in_as(&identity("ann")).await.unwrap();
    let request =
        name_shard(&before).wait_for(TIMEOUT, |state| state.name("ann").map(|row| row.request)).await.unwrap();
    // Each new world has the account and its name, but no binding.
    let gets_it = async |subject, password_phc: &str| {
        let (world, seed) = (World::new().await, AccountSeed { password_phc: password_phc.into() });
        let claim = Command::ClaimName { name: "ann".into(), looks: Vec::new(), seed, request };
        let Ok(Outcome::Claimed { user, .. }) = name_shard(&world).execute(claim).await else { panic!("not claimed") };
        name_shard(&world).wait_for(TIMEOUT, |state| state.name("ann")?.confirmed.then_some(())).await.unwrap();
        let signed_in = world.services.accounts.sign_in_as(&identity(subject)).await.unwrap().user;
        world.services.accounts.check_identity(signed_in, &identity(subject)).await.unwrap();
        signed_in == user
    };
    assert_eq!(
        tokio::join!(gets_it("ann", ""), gets_it("namesake", ""), gets_it("ann", "registered")),
        (true, false, false)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_without_a_device_name_does_not_rename_a_session() {
    let world = World::standalone().await;
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    let [user] = world.users(["ann"]).await;
    let (start, hour_ms) = (SystemClock.now().0, 3_600_000);
    let token = Credential::minted_id(TimeMs(start + 24 * hour_ms), 7);
    let credential = Credential::Minted { token, sign_outs: 0 };
    let phone = SessionDevice { name: "phone".into(), class: 1, client: "app".into() };
    let nameless = SessionDevice { client: "skein".into(), ..SessionDevice::default() };
    // Each use is two hours after the last, so it is recorded.
    for (hours, device) in [(2, phone.clone()), (4, nameless)] {
        world.later(Duration::from_millis(2 * hour_ms)).await;
        let now = TimeMs(start + hours * hour_ms);
        let services = Services::with_clock(Arc::clone(&world.sequencer), Arc::default(), Arc::new(FrozenClock(now)));
        let check = SessionCheck { user, credential, device, is_attached: true, follows: 0 };
        let session = wait_for("the use to be recorded", async || {
            services.accounts.check_session(check.clone()).await.unwrap();
            services.accounts.open_sessions(user).await.unwrap().pop().filter(|open| open.used >= now)
        });
        assert_eq!(session.await.device, phone);
    }
}
