//! Shards under power loss, a failed sync or a full disk.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use logstore::id::{ClientMsgId, ConversationId, SeqId};
use logstore::io::faulty::{FaultyDisk, Operation, Survives};
use parking_lot::Mutex;
use sequencer::{Outcome, ProposalError, Send, Stored};
use skein_test_support::wait_for;

use crate::world::{World, options, propose, proposed, stored, text};

/// Sends to some groups until stopped, recording each acknowledgement as it arrives.
async fn keep_sending(world: &World, groups: &[ConversationId], stop: Arc<AtomicBool>) -> Arc<Mutex<Acked>> {
    let acked = Arc::new(Mutex::new(Acked::default()));
    for (sender, group) in groups.iter().copied().enumerate() {
        let (shard, acked, stop) = (world.shard_of(group).clone(), acked.clone(), stop.clone());
        std::thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                let sends: Vec<Send> = (0..7).map(|n| text(group, sender as u64 + 1, format!("{n}"))).collect();
                acked.lock().sent.extend(sends.iter().map(|send| (send.client_msg_id, send.clone())));
                let results = propose(&shard, sends.clone(), vec![]).recv().unwrap();
                let places = results.iter().zip(sends).filter_map(|(result, send)| match result {
                    Ok(Outcome::Sent(place)) => Some((send.client_msg_id, *place)),
                    _ => None,
                });
                acked.lock().places.extend(places);
            }
        });
    }
    acked
}

/// The acknowledgements that clients received.
#[derive(Clone, Default)]
struct Acked {
    sent: HashMap<ClientMsgId, Send>,
    places: HashMap<ClientMsgId, Stored>,
}

/// Checks that every acknowledged message is at its seq_id, with no gaps or duplicates.
async fn assert_acknowledged_messages_stored(world: &World, groups: &[ConversationId], known: &Acked) {
    let mut found = HashMap::new();
    for group in groups {
        let records = world.shard_of(*group).history(*group, SeqId(1), SeqId(u64::MAX), usize::MAX, usize::MAX).await;
        for (at, record) in records.unwrap().into_iter().enumerate() {
            assert_eq!(record.head.seq, SeqId(at as u64 + 1));
            assert!(found.insert(record.head.client_msg_id, record).is_none(), "one id twice");
        }
    }
    for (id, place) in &known.places {
        let record = found.get(id).expect("an acknowledged message is lost");
        assert_eq!((record.head.seq, record.head.server_msg_id), (place.seq, place.server_msg_id));
        assert_eq!(record.body, known.sent[id].body);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_messages_survive_every_crash() {
    let survivors = [Survives::Nothing, Survives::Everything, Survives::Prefix(5_000), Survives::Sectors(7)];
    let mut disk = FaultyDisk::new();
    let mut known = Acked::default();
    let members: Vec<u64> = (1..=6).collect();
    let mut world = World::on(&disk, options()).await;
    let mut groups = Vec::new();
    for number in 1..=6 {
        groups.push(world.group(number, &members).await);
    }
    for survives in survivors {
        let stop = Arc::new(AtomicBool::new(false));
        let acked = keep_sending(&world, &groups, stop.clone()).await;
        wait_for("1,000 acknowledgements", async || acked.lock().places.len() >= 1000).await;
        let before = acked.lock().clone();
        let crashed = disk.crash(survives);
        stop.store(true, Ordering::Relaxed);
        world.sequencer.shutdown().await;
        known.places.extend(before.places);
        known.sent.extend(acked.lock().sent.clone());

        disk = crashed;
        world = World::on(&disk, options()).await;
        assert_acknowledged_messages_stored(&world, &groups, &known).await;
        resend(&world, &mut known);
        assert_acknowledged_messages_stored(&world, &groups, &known).await;
    }
    assert!(known.places.len() > 100, "{} messages prove nothing", known.places.len());
}

/// Resends all messages. Acknowledged messages keep their seq_ids, and unacknowledged messages get new seq_ids.
fn resend(world: &World, known: &mut Acked) {
    let mut by_group: HashMap<ConversationId, Vec<Send>> = HashMap::new();
    for send in known.sent.values() {
        by_group.entry(send.conversation).or_default().push(send.clone());
    }
    for (group, sends) in by_group {
        let results = proposed(world.shard_of(group), sends.clone(), vec![]);
        for (send, result) in sends.iter().zip(results) {
            let place = stored(&result.unwrap());
            let first = known.places.entry(send.client_msg_id).or_insert(place);
            assert_eq!((first.seq, first.server_msg_id), (place.seq, place.server_msg_id));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_failed_sync_every_request_is_refused_and_none_hangs() {
    let disk = FaultyDisk::new();
    let world = World::on(&disk, options()).await;
    let (group, other) = (world.group(1, &[10]).await, world.group(5, &[10]).await);
    disk.fail(Operation::Sync, 1, ErrorKind::Other);
    for conversation in [group, other, group] {
        let results = proposed(world.shard_of(conversation), vec![text(conversation, 10, "x")], vec![]);
        assert_eq!(results, vec![Err(ProposalError::NotLeading)]);
    }
    world.sequencer.shutdown().await;
    let world = World::on(&disk.crash(Survives::Nothing), options()).await;
    let again = world.send(text(group, 10, "after")).await;
    assert_eq!(again.seq, SeqId(2), "nothing of what was refused was acknowledged");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_before_the_append_and_recovers_when_there_is_room() {
    let disk = FaultyDisk::new();
    disk.set_capacity(20 << 20);
    let world = World::on(&disk, options()).await;
    let group = world.group(1, &[10]).await;
    let shard = world.shard_of(group);
    let send = || vec![text(group, 10, vec![b'x'; 40_000])];
    let mut taken = 0;
    let refused = loop {
        match proposed(shard, send(), vec![]).remove(0) {
            Ok(outcome) => taken = stored(&outcome).seq.0,
            Err(why) => break why,
        }
        assert!(taken < 2_000, "20 MiB do not hold that much");
    };
    assert_eq!(refused, ProposalError::NoSpace);
    let read = shard.history(group, SeqId(taken), SeqId(taken), 1, 1 << 20).await.unwrap();
    assert_eq!(read.len(), 1, "a full disk is read");
    disk.heal();
    let seq = stored(&wait_for("a send to be accepted", async || proposed(shard, send(), vec![]).remove(0)).await).seq;
    assert_eq!(seq, SeqId(taken + 1), "what was refused took no seq_id");
}
