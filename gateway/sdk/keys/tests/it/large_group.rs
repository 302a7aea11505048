//! Groups at their limits.

use std::time::Instant;

use skein_ids::UserId;
use skein_keys::{Device, KeyLog, RecoveryKey};

use crate::support::{commit, device, group, roster};

#[test]
fn a_restart_follows_a_hundred_commits() {
    let (ann, mut log) = (device(1), KeyLog::new(group()));
    let mut newest = None;
    let restarts = (0..103).filter(|_| {
        let (entry, key) = commit(&mut log, &[&ann], newest);
        newest = Some(key.id());
        entry.header.is_restart
    });
    assert_eq!(Vec::from_iter(restarts), [0, 101]);
}

fn timed<T>(what: &str, work: impl FnOnce() -> T) -> T {
    let started = Instant::now();
    let result = work();
    println!("  {what}: {} ms", started.elapsed().as_millis());
    result
}

#[test]
#[ignore = "prints the README's figures, and needs an optimized build"]
fn costs_at_250_members() {
    for devices_each in [1, 3, 10] {
        let of_user = |user| {
            let key = RecoveryKey::generate();
            let devices = (1..=devices_each).map(|serial| key.enroll(UserId(user), serial).unwrap());
            Vec::from_iter(devices.chain([key.recovery_device(UserId(user))]))
        };
        let devices: Vec<Device> = (1..=250).flat_map(of_user).collect();
        let all = Vec::from_iter(&devices);
        let packages = Vec::from_iter(all.iter().map(|device| device.package().unwrap()));
        let (sender, reader) = (all[0], all[all.len() / 2 - 2]);
        let (mut senders, mut readers) = (KeyLog::new(group()), KeyLog::new(group()));
        println!("{} leaves", all.len());

        let mut listed = skein_keys::Roster::new(all.iter().map(|device| device.id()).collect(), None, false);
        let first = timed("making a restart", || {
            all.iter().zip(&packages).for_each(|(device, package)| listed.add_package(device.id(), package));
            senders.propose(sender, &listed).unwrap()
        });
        let key = senders.apply(sender, &first).unwrap();
        timed("opening it", || readers.apply(reader, &first).unwrap());

        let listed = roster(&all[..all.len() - 1 - devices_each as usize], Some(key.id()));
        let removal = timed("making a removal", || senders.propose(sender, &listed).unwrap());
        let key = timed("applying it", || readers.apply(reader, &removal).unwrap());
        assert!(!removal.header.is_restart && key.identities().len() == 249 && first.welcome.len() <= 2 << 20);
        println!(
            "  bytes: restart {}, removal {}, state {}",
            first.welcome.len(),
            removal.commit.len(),
            readers.encode().len()
        );
    }
}
