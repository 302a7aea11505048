//! Tests of Unicode handling in passwords, names, reactions and tags, before and after the upgrade to storage format
//! level 3.

use fanout::Code;
use fanout::service::{WantedContacts, confusable_skeletons};
use logstore::id::{LogIndex, SeqId, TimeMs, UserId};
use sequencer::state::{claimed, name_home};
use sequencer::{AccountSeed, Command, FriendStep, GroupEdited, Level, NewMarks, Outcome};
use skein_test_support::TIMEOUT;

use crate::world::{World, id_now};

const NFC_TEXT: &str = "caf\u{e9} cr\u{e8}me";
const NFD_TEXT: &str = "cafe\u{301} cre\u{300}me";
const HEART: &str = "\u{2764}";
const EMOJI_HEART: &str = "\u{2764}\u{fe0f}";

async fn upgrade_format_level(world: &World) {
    world.sequencer.upgrade_shard_formats(Level::THIRD).await.unwrap();
}

async fn start_upgraded_node() -> World {
    let world = World::new().await;
    upgrade_format_level(&world).await;
    world
}

/// Creates an account whose name is reserved the way that builds before format level 3 reserved names.
async fn create_pre_upgrade_account(world: &World, name: &str) -> UserId {
    let looks = confusable_skeletons(name);
    let key = claimed(name, &looks).to_owned();
    let seed = AccountSeed { password_phc: String::new() };
    let shard = world.replica_of(name_home(&key));
    let outcome = shard.execute(Command::ClaimName { name: name.into(), looks, seed, request: id_now() }).await;
    let Ok(Outcome::Claimed { user, .. }) = outcome else { panic!("{outcome:?}") };
    shard.wait_for(TIMEOUT, |state| state.name(&key).filter(|row| row.confirmed).map(|_| ())).await.unwrap();
    user
}

async fn find_user_by_name(world: &World, name: &str) -> Option<UserId> {
    world.services.accounts.named(name).await.unwrap().map(|account| account.user)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_works_in_any_encoding_but_only_in_its_own_case() {
    let world = start_upgraded_node().await;
    let accounts = &world.services.accounts;
    let ann = accounts.register("ann", "cafe\u{301}\u{a0}cr\u{e8}me", id_now()).await.unwrap();
    for password in [NFC_TEXT, NFD_TEXT, "caf\u{e9}\u{3000}cre\u{300}me"] {
        assert_eq!(accounts.login("ann", password).await.unwrap().user, ann.user);
    }
    for password in ["CAF\u{c9} CR\u{c8}ME", "cafe creme"] {
        assert_eq!(accounts.login("ann", password).await.unwrap_err().code, Code::BadCredentials);
    }
    accounts.change_password(ann.user, NFD_TEXT, "my\u{a0}new \u{2764}\u{fe0f}", ann.session).await.unwrap();
    accounts.check_password(ann.user, "my new \u{2764}").await.unwrap();
    accounts.reset_password(ann.user, "u\u{308}ber\u{a0}alles", 0).await.unwrap();
    accounts.check_password(ann.user, "\u{fc}ber alles").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_hashed_without_unicode_normalization_keeps_working() {
    let world = World::standalone().await;
    let accounts = &world.services.accounts;
    let mixed = "cafe\u{301}\u{a0}cr\u{e8}me";
    for (name, password) in [("ann", NFC_TEXT), ("ben", NFD_TEXT), ("cam", mixed)] {
        accounts.register(name, password, id_now()).await.unwrap();
    }
    upgrade_format_level(&world).await;
    for (name, password) in [("ann", NFD_TEXT), ("ben", NFC_TEXT), ("ben", NFD_TEXT), ("cam", mixed)] {
        assert_eq!(accounts.login(name, password).await.unwrap().name, name);
    }
    let normalized = accounts.login("cam", NFC_TEXT).await;
    assert_eq!(normalized.unwrap_err().code, Code::BadCredentials, "the hash is the one that an older build verifies");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equivalent_spellings_of_a_name_refer_to_the_same_account() {
    let world = start_upgraded_node().await;
    for (name, other) in [
        ("Straße", "STRASSE"),
        ("Weiss", "weiß"),
        ("Νίκος", "νίκοσ"),
        ("علی\u{200c}رضا", "علیرضا"),
        ("\u{dc1}\u{dca}\u{dbb}\u{dd3}", "\u{dc1}\u{dca}\u{200d}\u{dbb}\u{dd3}"),
        ("\u{182c}\u{1820}\u{1837}\u{180e}\u{1820}", "\u{182c}\u{1820}\u{1837}\u{1820}"),
        ("דן\u{200f}", "דן"),
        ("ann\u{2764}\u{fe0f}", "ann\u{2764}"),
        ("иван@example.org", "ИВАН@example.org"),
    ] {
        let [user] = world.users([name]).await;
        assert_eq!(world.services.accounts.find_names(&[other.into()]).await.unwrap(), [(user, name.to_owned())]);
        let refused = world.services.accounts.register(other, "correct horse", id_now()).await;
        assert_eq!(refused.unwrap_err().code, Code::NameTaken, "{other}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pre_upgrade_accounts_keep_their_names_and_are_found_by_normalized_name() {
    let world = World::standalone().await;
    let sharp = create_pre_upgrade_account(&world, "Straße").await;
    let plain = create_pre_upgrade_account(&world, "Strasse").await;
    let alone = create_pre_upgrade_account(&world, "Weiß").await;
    upgrade_format_level(&world).await;
    for (name, owner) in
        [("Straße", sharp), ("straße", sharp), ("Strasse", plain), ("STRASSE", plain), ("WEISS", alone)]
    {
        assert_eq!(find_user_by_name(&world, name).await, Some(owner), "{name}");
    }
    let refused = world.services.accounts.register("weiss", "correct horse", id_now()).await;
    assert_eq!(refused.unwrap_err().code, Code::NameTaken);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registration_that_is_retried_across_the_upgrade_makes_one_account() {
    let (world, request) = (World::standalone().await, id_now());
    let first = world.services.accounts.register("Straße", NFD_TEXT, request).await.unwrap();
    upgrade_format_level(&world).await;
    assert_eq!(world.services.accounts.register("Straße", NFD_TEXT, request).await.unwrap().user, first.user);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reaction_is_found_and_removed_with_or_without_the_emoji_variation_selector() {
    let world = start_upgraded_node().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    let (messages, message) = (&world.services.messages, (group, world.say(ann, group, "hello").await));
    messages.react(ann, message, id_now(), EMOJI_HEART, true).await.unwrap();
    messages.react(ben, message, id_now(), HEART, true).await.unwrap();
    assert_eq!(messages.react(ann, message, id_now(), HEART, true).await, Ok(SeqId(0)));
    assert_eq!(messages.reactors(ann, message, HEART, UserId(0), 0).await.unwrap().reactors.len(), 2);
    messages.react(ann, message, id_now(), HEART, false).await.unwrap();
    let left = messages.reactors(ann, message, "", UserId(0), 0).await.unwrap().reactors;
    assert_eq!(left, [(ben, vec![EMOJI_HEART.to_owned()])]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tags_that_differ_only_in_unicode_normalization_are_equal() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let relations = &world.services.relations;
    relations.befriend(ann, ben, FriendStep::Ask(String::new())).await.unwrap();
    relations.befriend(ben, ann, FriendStep::Accept).await.unwrap();
    let tags = [NFD_TEXT, NFC_TEXT, EMOJI_HEART, HEART].map(String::from);
    assert_eq!(relations.tag(ann, ben, &tags).await.unwrap().tags, [NFC_TEXT, EMOJI_HEART]);
    for (tag, count) in [(NFD_TEXT, 1), (HEART, 1), ("cafe creme", 0)] {
        let wanted = WantedContacts { blocked: false, starred: false, tag };
        assert_eq!(relations.contacts(ann, LogIndex(0), UserId(0), 0, wanted).await.unwrap().contacts.len(), count);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_timestamp_meaning_forever_is_clamped_to_a_json_safe_integer() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (groups, group) = (&world.services.groups, world.group(ann, &[ben]).await);
    let (forever, stored) = (TimeMs(u64::MAX), TimeMs((1 << 53) - 1));
    groups.edit(ann, group, GroupEdited::Muted { user: ben, until: forever }, id_now()).await.unwrap();
    groups.make_link(ann, group, (forever, 1), id_now()).await.unwrap();
    let settings = groups.info(ann, group).await.unwrap().settings;
    assert_eq!((settings.silenced[0].until, settings.links[0].until), (stored, stored));
    let muted = NewMarks { muted_until: Some(forever), ..NewMarks::default() };
    world.services.conversations.mark(ann, group, muted).await.unwrap();
    let marks = world.replica_of(group).look(|state, _| state.member(group, ann).map(|row| row.marks()));
    assert_eq!(marks.await.unwrap().unwrap().muted_until, stored);
}
