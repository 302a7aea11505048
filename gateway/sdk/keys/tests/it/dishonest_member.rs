//! Messages and key packages that a member has forged.

use skein_keys::{Device, Error, KeyLog, Roster, forge};

use crate::support::{commit, device, group, origin};

#[test]
fn a_member_who_has_the_key_cannot_write_as_another() {
    let [ann, ben] = [1, 2].map(device);
    let ((_, key), origin) = (commit(&mut KeyLog::new(group()), &[&ben, &ann], None), origin(&ann, 1));

    let signature = forge::signature(&ben, origin, &key, b"forged");
    let naming = |named: &Device| forge::envelope(&key, [&named.id().0[..], &signature, &[0; 8], b"forged"].concat());
    assert_eq!(key.open(origin, &naming(&ann)), Err(Error::BadSignature("message")));
    assert_eq!(key.open(origin, &naming(&ben)), Err(Error::BrokenRule("a message is from a device of its sender")));
    for length in 0..100 {
        let plain = ann.id().0.into_iter().cycle().take(length).collect();
        assert!(key.open(origin, &forge::envelope(&key, plain)).is_err());
    }
}

#[test]
fn a_package_that_expires_or_copies_a_key_is_left_out_and_blocks_nobody() {
    let [ann, ben, copier, expiring] = [1, 2, 3, 4].map(device);
    let mut roster = Roster::new(vec![ann.id(), ben.id(), copier.id(), expiring.id()], None, false);
    roster.add_package(ann.id(), &ann.package().unwrap());
    roster.add_package(ben.id(), &ben.package().unwrap());
    roster.add_package(copier.id(), &forge::package(&copier, &ben, None).unwrap());
    roster.add_package(expiring.id(), &forge::package(&expiring, &expiring, Some(3600)).unwrap());

    let entry = KeyLog::new(group()).propose(&ann, &roster).unwrap();
    let key = KeyLog::new(group()).apply(&ben, &entry).unwrap();
    assert_eq!((key.devices().count(), key.covers(&roster)), (2, Ok(true)));
    assert_eq!(Vec::from_iter(roster.unusable().unwrap().into_iter().map(|(id, _)| id)), [copier.id(), expiring.id()]);
}

#[test]
fn keys_of_small_order_are_refused_on_the_curve_and_on_its_twist() {
    let with_first = |byte: u8| std::array::from_fn::<u8, 32, _>(|index| if index == 0 { byte } else { 0 });
    let mut minus_one = [0xff; 32];
    (minus_one[0], minus_one[31]) = (0xec, 0x7f);
    let keys = [with_first(0), with_first(1), minus_one, with_first(9)];
    assert_eq!(keys.map(forge::is_key_accepted), [false, false, false, true]);
}
