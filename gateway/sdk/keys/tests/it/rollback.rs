//! A keyring whose server has lost data but kept its history id.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use futures::FutureExt;
use prost::Message;
use skein_ids::{RecordKind, SeqId, UserId};
use skein_keys::KeyLog;
use skein_keys::keyring::{Host, Incoming, Keyring, Opened, Place, Row};
use skein_model::RequestError;
use skein_protocol::operation::Operation;
use skein_protocol::proto;
use skein_protocol::thread::Threaded;

use crate::support::{commit, device, group, origin};

/// A store with one writer at a time.
struct Stored<'a>(&'a RefCell<BTreeMap<String, Option<Vec<u8>>>>);

/// The row in which a keyring stores a key.
#[derive(Message)]
struct KeyRow {
    #[prost(bytes, tag = 2)]
    key: Vec<u8>,
}

impl Host for Stored<'_> {
    async fn request(&self, operation: Operation, _: Vec<u8>) -> Result<Bytes, RequestError> {
        panic!("an unexpected {operation:?}")
    }

    async fn read(&self, names: Vec<String>) -> Result<Vec<Option<Vec<u8>>>, String> {
        Ok(names.iter().map(|name| self.0.borrow().get(name).cloned().flatten()).collect())
    }

    async fn write(&self, _: Vec<Row>, changes: Vec<Row>) -> Result<bool, String> {
        self.0.borrow_mut().extend(changes);
        Ok(true)
    }

    fn state_changed(&self) {}
}

#[test]
fn each_rollback_frees_the_positions_of_messages_once_for_every_keyring_of_the_store() {
    let ann = device(1);
    let (_, key) = commit(&mut KeyLog::new(group()), &[&ann], None);
    let name = format!("key/{:032x}", u128::from_be_bytes(key.id().0));
    let rows = RefCell::new(BTreeMap::from([(name, Some(KeyRow { key: key.encode() }.encode_to_vec()))]));
    let (keyring, other_tab) = (Keyring::new(Stored(&rows), UserId(2)), Keyring::new(Stored(&rows), UserId(2)));
    let payload = proto::Payload { kind: RecordKind::TEXT.0.into(), content: "hello".into(), ..Default::default() };
    let opens = |id: u128, seq_id: u64| {
        let record = proto::Record {
            conversation: group().0.to_be_bytes().to_vec().into(),
            seq_id,
            sender: 1,
            client_msg_id: id.to_be_bytes().to_vec().into(),
            kind: RecordKind::ENCRYPTED.0.into(),
            content: key.seal(&ann, origin(&ann, id), 0, &payload.encode_to_vec()).unwrap().into(),
            ..Default::default()
        };
        let records = [Incoming::new(Threaded::new(record, SeqId(0)), Place::Delivered)];
        let opened = keyring.open(b"history", &records).now_or_never().unwrap().unwrap();
        matches!(opened[..], [Opened::Message(_)])
    };

    assert_eq!([opens(1, 5), opens(2, 5), opens(1, 6)], [true, false, false]);
    other_tab.rolled_back().now_or_never().unwrap().unwrap();
    assert_eq!([opens(2, 5), opens(1, 6), opens(3, 5), opens(2, 7)], [true, true, false, false]);
    other_tab.rolled_back().now_or_never().unwrap().unwrap();
    assert_eq!([opens(3, 5), opens(2, 7)], [true, true]);
}
