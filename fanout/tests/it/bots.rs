use std::time::Instant;

use fanout::service::is_api_key;
use fanout::{Code, Limits};
use logstore::id::{ConversationId, UserId};
use sequencer::state::{AccountStatus, StateView};
use skein_test_support::TIMEOUT;

use crate::world::{World, id_now};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bot_creation_is_idempotent_and_its_keys_work_until_revoked() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let request = id_now();
    let bot = world.services.create_bot(ann, "helper", request).await.unwrap();
    assert_eq!((bot.bot.owner, &*bot.name), (ann, "helper"));
    assert_eq!(world.services.create_bot(ann, "helper", request).await.unwrap(), bot, "the same request");
    let taken = world.services.create_bot(ben, "helper", request).await.unwrap_err();
    assert_eq!(taken.code, Code::NameTaken, "a request id does not give access to another user's bot");
    let imported = world.services.accounts.import(vec![("helper".into(), String::new())]).await.remove(0);
    assert_eq!(imported.unwrap_err().code, Code::NameTaken, "an import cannot take the bot's name either");
    let bots = &world.services.bots;
    assert_eq!((bots.list(ann).await.unwrap(), bots.list(ben).await.unwrap()), (vec![bot.clone()], vec![]));
    let cards = world.services.relations.cards(&[bot.user, ann]).await.unwrap();
    assert_eq!(cards.iter().map(|card| card.bot_of).collect::<Vec<_>>(), [Some(ann), None]);

    assert_eq!(bots.add_key(ben, bot.user, "his".into(), 1).await.unwrap_err().code, Code::NoSuchUser);
    let (key, shown) = bots.add_key(ann, bot.user, "hers".into(), 5).await.unwrap();
    let (_, other) = bots.add_key(UserId(0), bot.user, "an administrator's".into(), 1).await.unwrap();
    assert!(is_api_key(&shown));
    let granted = bots.sign_in(&shown).await.unwrap();
    assert_eq!((granted.user, &*granted.name, granted.key, granted.scopes), (bot.user, "helper", key, 5));
    let forged = shown.replace(&shown[shown.len() - 4..], "AAAA");
    assert_eq!(bots.sign_in(&forged).await.unwrap_err().code, Code::Unauthenticated);
    assert_eq!(world.services.accounts.login("helper", "").await.unwrap_err().code, Code::BadCredentials);
    assert!(world.services.accounts.sessions(bot.user, key, 0).await.unwrap().is_empty());

    world.seal().await;
    let world = world.restarted().await;
    let bots = &world.services.bots;
    assert_eq!(bots.sign_in(&shown).await.unwrap(), granted);
    bots.drop_key(ann, bot.user, key).await.unwrap();
    assert_eq!(bots.sign_in(&shown).await.unwrap_err().code, Code::Unauthenticated);
    assert_eq!(world.services.accounts.sessions(bot.user, key, 0).await.unwrap_err().code, Code::SessionOver);
    assert!(bots.sign_in(&other).await.is_ok(), "each by itself");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_cannot_create_more_bots_than_the_limit() {
    let world = World::with_limits(Limits { user_bots: 2, ..Limits::default() }).await;
    let [ann] = world.users(["ann"]).await;
    let last = id_now();
    world.services.create_bot(ann, "one", id_now()).await.unwrap();
    let two = world.services.create_bot(ann, "two", last).await.unwrap();
    assert_eq!(world.services.create_bot(ann, "two", last).await.unwrap(), two);
    assert_eq!(world.services.create_bot(ann, "three", id_now()).await.unwrap_err().code, Code::LimitReached);
    assert_eq!(world.services.accounts.named("three").await.unwrap(), None, "its name is free");
    world.services.remove_bot(ann, two.user, false).await.unwrap();
    world.services.create_bot(ann, "three", id_now()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bot_is_deleted_with_its_owner() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let bot = world.services.create_bot(ann, "helper", id_now()).await.unwrap().user;
    let (_, shown) = world.services.bots.add_key(ann, bot, String::new(), 1).await.unwrap();
    let group = world.group(ben, &[bot]).await;
    assert_eq!(world.services.remove_bot(ben, bot, false).await.unwrap_err().code, Code::NoSuchUser);
    world.services.delete_account(ann, false).await.unwrap();
    assert_eq!(world.services.bots.sign_in(&shown).await.unwrap_err().code, Code::Unauthenticated);
    assert_eq!(world.services.accounts.named("helper").await.unwrap(), None);
    let members = world.replica_of(group).look(|state, _| state.conversation(group).cloned()).await.unwrap();
    assert_eq!(members.unwrap().group.unwrap().member_count, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bot_created_during_its_owners_deletion_is_deleted_but_a_disabled_owners_bot_stays() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    for (owner, name, standing) in
        [(ann, "late", AccountStatus::Leaving { erase: false }), (ben, "idle", AccountStatus::Disabled)]
    {
        let bot = world.services.create_bot(owner, name, id_now()).await.unwrap().user;
        world.services.relations.set_standing(owner, standing).await.unwrap();
        let rests = |state: &StateView<'_>| (!state.user(bot)?.acts_as_bot()).then_some(());
        world.replica_of(ConversationId::system(bot)).wait_for(TIMEOUT, rests).await.unwrap();
        world.seal().await;
        world.services.removals.sweep(true, Instant::now() + TIMEOUT).await.unwrap();
        assert_eq!(world.services.accounts.named(name).await.unwrap().is_some(), standing.is_there());
    }
}
