//! The lies of a server, and how a device notices each.

use skein_ids::{ConversationId, UserId};
use skein_keys::{Device, Error, Key, KeyLog, Origin, RecoveryKey, Trust, safety_number};

use crate::support::{commit, device, group, origin, roster};

#[test]
fn an_altered_moved_or_misattributed_message_is_refused() {
    let (ann, ben) = (device(1), device(2));
    let (_, key) = commit(&mut KeyLog::new(group()), &[&ann, &ben], None);
    let envelope = key.seal(&ann, origin(&ann, 1), 0, b"yes").unwrap();
    assert_eq!((envelope.len(), key.open(origin(&ann, 1), &envelope).unwrap().payload), (3 + 133, b"yes".into()));
    for index in 0..envelope.len() {
        let mut altered = envelope.clone();
        altered[index] ^= 1;
        assert!(key.open(origin(&ann, 1), &altered).is_err() && key.open(origin(&ann, 1), &envelope[..index]).is_err());
    }
    let elsewhere = Origin::new(ConversationId::group(2), UserId(1), origin(&ann, 1).client_msg_id);
    for lie in [origin(&ann, 2), origin(&ben, 1), elsewhere] {
        assert!(key.open(lie, &envelope).is_err(), "{lie:?}");
    }
}

#[test]
fn a_reported_copy_verifies_only_as_it_was_written() {
    let ann = device(1);
    let (_, key) = commit(&mut KeyLog::new(group()), &[&ann], None);
    let copy = key.open(origin(&ann, 1), &key.seal(&ann, origin(&ann, 1), 5, b"rude").unwrap()).unwrap();
    let (mut reworded, mut original) = (copy.clone(), copy.clone());
    (reworded.payload, original.revision) = (b"ruder".into(), 0);
    assert_eq!([copy, reworded, original].map(|copy| copy.verify(origin(&ann, 1)).is_ok()), [true, false, false]);
}

#[test]
fn a_device_of_another_identity_or_a_third_user_of_a_chat_gets_no_key() {
    let (ann, ben, false_ben, eve) = (device(1), device(2), device(2), device(3));
    let mut log = KeyLog::new(ConversationId::direct(UserId(1), UserId(2)));
    let mut with = |added: &Device| log.propose(&ann, &roster(&[&ann, &ben, added], None));
    assert_eq!(with(&false_ben), Err(Error::BrokenRule("a user's devices have one identity")));
    assert_eq!(with(&eve), Err(Error::BrokenRule("a 1:1 has only its two users")));

    let mut swapped = roster(&[&ann, &ben], None);
    swapped.add_package(ben.id(), &false_ben.package().unwrap());
    let entry = log.propose(&ann, &swapped).unwrap();
    assert_eq!((swapped.unusable().unwrap().len(), log.apply(&ann, &entry).unwrap().devices().count()), (1, 1));
}

#[test]
fn an_entry_from_another_conversation_is_refused_under_any_header() {
    let (ann, ben) = (device(1), device(2));
    let (mut entry, _) = commit(&mut KeyLog::new(ConversationId::group(2)), &[&ann, &ben], None);
    assert!(KeyLog::new(group()).apply(&ben, &entry).is_err());
    entry.header.conversation = group();
    let refusal = KeyLog::new(group()).apply(&ben, &entry).unwrap_err();
    assert_eq!(refusal, Error::BrokenRule("an MLS group is named after its conversation"));
}

#[test]
fn a_replaced_identity_and_an_undone_sign_out_are_reported() {
    let (ann, bens_key, ben) = (device(1), RecoveryKey::generate(), UserId(2));
    let [phone, stolen, new] = [1, 2, 3].map(|serial| bens_key.enroll(ben, serial).unwrap());
    let key_with = |others: &[&Device]| commit(&mut KeyLog::new(group()), &[&[&ann], others].concat(), None).1;
    let seen = |others: &[&Device]| key_with(others).pins().remove(&ben).unwrap();
    let mut pin = seen(&[&phone, &stolen]);
    pin.accept(seen(&[&phone]));
    let later = [seen(&[&phone, &new]), seen(&[&phone, &stolen]), seen(&[&device(2)])];
    let trust = later.each_ref().map(|seen| pin.compare(seen));
    assert_eq!(trust, [Trust::Same, Trust::DeviceReturned, Trust::IdentityChanged]);
    assert_eq!(key_with(&[&phone]).share(&stolen.package().unwrap(), &pin), Err(Error::NotIncluded));

    pin.is_verified = true;
    assert_eq!(later.each_ref().map(|seen| pin.compare(seen)), [Trust::Same, Trust::NeedsConsent, Trust::NeedsConsent]);
    let number = |identity| safety_number((UserId(1), ann.credential().identity), (ben, identity));
    assert_ne!(number(pin.identity), number(later[2].identity));
    pin.accept(later[2].clone());
    assert!(!pin.is_verified);
}

#[test]
fn a_key_is_shared_only_with_its_own_identities_and_then_seals_nothing() {
    let (ann, ben, newcomer) = (device(1), device(2), device(3));
    let mut log = KeyLog::new(group());
    let (entry, old) = commit(&mut log, &[&ann, &ben], None);
    let pins = commit(&mut log, &[&ann, &ben, &newcomer], Some(old.id())).1.pins();
    let share = |to: &Device| old.share(&to.package().unwrap(), &pins[&to.credential().user]);
    assert_eq!(share(&newcomer), Err(Error::NotIncluded));
    assert!(Key::from_share(&newcomer, entry.header, &share(&ben).unwrap()).is_err());

    let shared = Key::decode(&Key::from_share(&ben, entry.header, &share(&ben).unwrap()).unwrap().encode()).unwrap();
    assert!(shared.open(origin(&ann, 1), &old.seal(&ann, origin(&ann, 1), 0, b"hi").unwrap()).is_ok());
    assert_eq!(shared.covers(&roster(&[&ann, &ben], None)), Ok(false));
    assert!(shared.seal(&ben, origin(&ben, 1), 0, b"hi").is_err());
}
