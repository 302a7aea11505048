//! Damaged input is refused, and changes nothing.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use skein_keys::{Device, Entry, Key, KeyLog, Roster};

use crate::support::{commit, device, group};

/// Copies of `bytes`, each cut short or with one bit changed.
fn damaged(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let mut chance = StdRng::seed_from_u64(bytes.len() as u64);
    (0..100).map(move |round| {
        let (mut copy, index) = (bytes.to_vec(), chance.random_range(0..bytes.len()));
        if round % 4 == 0 {
            copy.truncate(index)
        } else {
            copy[index] ^= 1 << chance.random_range(0..8)
        }
        copy
    })
}

#[test]
fn a_damaged_entry_yields_no_other_key_and_the_whole_one_still_opens() {
    let (ann, ben, cat, dan) = (device(1), device(2), device(3), device(4));
    let (mut anns, mut bens) = (KeyLog::new(group()), KeyLog::new(group()));
    let (first, key) = commit(&mut anns, &[&ann, &ben, &cat], None);
    bens.apply(&ben, &first).unwrap();
    let (entry, key) = commit(&mut anns, &[&ann, &ben, &dan], Some(key.id()));
    assert!(!entry.header.is_restart && !bens.needs_welcome(&entry.header));

    for commit in damaged(&entry.commit) {
        assert!(bens.apply(&ben, &Entry::new(entry.header, commit, Vec::new())).is_err());
    }
    for welcome in damaged(&entry.welcome) {
        let opened = KeyLog::new(group()).apply(&dan, &Entry::new(entry.header, Vec::new(), welcome));
        assert!(opened.is_err());
    }
    assert_eq!(bens.apply(&ben, &entry).unwrap().encode(), key.encode());
}

#[test]
fn a_damaged_package_share_or_stored_device_is_refused() {
    let ann = device(1);
    let (entry, key) = commit(&mut KeyLog::new(group()), &[&ann], None);
    for package in damaged(&ann.package().unwrap()) {
        let mut roster = Roster::new(vec![ann.id()], None, false);
        roster.add_package(ann.id(), &package);
        assert_eq!(roster.unusable().unwrap().len(), 1);
    }
    let share = key.share(&ann.package().unwrap(), &key.pins()[&ann.credential().user]).unwrap();
    assert!(damaged(&share).all(|share| Key::from_share(&ann, entry.header, &share).is_err()));
    assert!(damaged(&ann.encode()).all(|stored| Device::decode(&stored).is_err()));
}

#[test]
fn a_tree_that_is_padded_with_blank_nodes_is_refused() {
    use openmls::prelude::tls_codec::{Deserialize, Serialize, VLBytes};

    let (ann, ben) = (device(1), device(2));
    let (entry, _) = commit(&mut KeyLog::new(group()), &[&ann, &ben], None);
    let mut tree = &entry.welcome[..];
    openmls::prelude::MlsMessageIn::tls_deserialize(&mut tree).unwrap();
    let padded = [&[0; 8192][..], VLBytes::tls_deserialize_exact(tree).unwrap().as_slice()].concat();
    let padded = VLBytes::new(padded).tls_serialize_detached().unwrap();
    let welcome = [&entry.welcome[..entry.welcome.len() - tree.len()], &padded].concat();
    let refusal = KeyLog::new(group()).apply(&ben, &Entry::new(entry.header, Vec::new(), welcome)).unwrap_err();
    assert_eq!(refusal, skein_keys::Error::BrokenRule("a tree has at most 8,191 nodes"));
}
