//! A keyring that shares its store with other writers.

use std::cell::Cell;

use bytes::Bytes;
use futures::FutureExt;
use skein_ids::{RecordKind, SeqId, UserId};
use skein_keys::keyring::{Host, Incoming, Keyring, Opened, Place, Row};
use skein_model::RequestError;
use skein_protocol::operation::Operation;
use skein_protocol::proto;
use skein_protocol::thread::Threaded;

/// An empty store, in which this many more writes meet a conflict.
struct Contended<'a>(&'a Cell<u32>);

impl Host for Contended<'_> {
    async fn request(&self, operation: Operation, _: Vec<u8>) -> Result<Bytes, RequestError> {
        panic!("an unexpected {operation:?}")
    }

    async fn read(&self, names: Vec<String>) -> Result<Vec<Option<Vec<u8>>>, String> {
        Ok(vec![None; names.len()])
    }

    async fn write(&self, _: Vec<Row>, _: Vec<Row>) -> Result<bool, String> {
        Ok(self.0.replace(self.0.get().saturating_sub(1)) == 0)
    }

    fn state_changed(&self) {}
}

#[test]
fn a_record_opens_after_any_number_of_conflicts() {
    let conflicts = Cell::new(1000);
    let keyring = Keyring::new(Contended(&conflicts), UserId(1));
    let record = proto::Record { seq_id: 1, kind: RecordKind::KEYS.0.into(), ..Default::default() };
    let records = [Incoming::new(Threaded::new(record, SeqId(0)), Place::Delivered)];

    assert_eq!(keyring.open(b"history", &records).now_or_never(), Some(Ok(vec![Opened::Unchanged])));
    assert_eq!(conflicts.get(), 0);
}
