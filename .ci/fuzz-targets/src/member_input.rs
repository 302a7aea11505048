//! All that another member of an encrypted conversation can send. An input's first byte says which of those it is.
//!
//! The reader is a recovery device of the published test messages, so a failing input fails again in another run.

use std::sync::LazyLock;

use logstore::id::{ClientMsgId, UserId};
use prost::Message;
use serde_json::Value;
use skein_keys::keyring::payload_of;
use skein_keys::{
    Authorization, Credential, Device, Entry, FileKey, Header, Key, KeyLog, Origin, RecoveryKey, Roster, SignedMessage,
};
use skein_protocol::proto;

static PUBLISHED: LazyLock<Published> = LazyLock::new(Published::read);

struct Published {
    reader: Device,
    /// A restart, and then a commit.
    entries: [Entry; 2],
    /// The reader's log and key after the restart.
    log: Vec<u8>,
    key: Key,
    envelope: Vec<u8>,
    origin: Origin,
}

/// Checks that nothing panics, and that only the real entries yield keys.
pub fn check(input: &[u8]) {
    accepts(input);
}

/// One valid input of each kind.
pub fn seeds() -> Vec<Vec<u8>> {
    let Published { reader, entries: [restart, commit], key, envelope, origin, .. } = &*PUBLISHED;
    let package = reader.package().expect("a device has a package");
    let share = key.share(&package, &key.pins()[&reader.credential().user]).expect("the reader is in the tree");
    let signed = key.open(*origin, envelope).expect("the first message opens").encode();
    let payload = proto::Payload { kind: 1, content: "hello".into(), thread: 1, ..Default::default() }.encode_to_vec();
    let (file_key, file) = FileKey::encrypt(reader, ClientMsgId(1), b"a file");
    let (header, credential, file) =
        (restart.header.encode(), reader.credential().encode(), [file_key.encode(), file].concat());
    let authorization = reader.authorize(origin.conversation).encode();
    let inputs = [
        &restart.welcome,
        &commit.commit,
        &package,
        &share,
        envelope,
        &payload,
        &signed,
        &file,
        &header,
        &credential,
        &authorization,
    ];
    let seeds = Vec::from_iter((0..).zip(inputs).map(|(kind, input)| [&[kind], &input[..]].concat()));
    assert!(seeds.iter().all(|seed| accepts(seed)), "a seed is refused");
    seeds
}

fn accepts(input: &[u8]) -> bool {
    let Published { reader, entries: [restart, commit], log, key, envelope, origin } = &*PUBLISHED;
    let apply = |mut log: KeyLog, entry: Entry| {
        log.apply(reader, &entry).inspect(|key| assert_eq!(key.id(), entry.header.id())).is_ok()
    };
    let Some((kind, input)) = input.split_first() else { return false };
    match kind % 11 {
        0 => apply(KeyLog::new(origin.conversation), Entry::new(restart.header, Vec::new(), input.into())),
        1 => apply(
            KeyLog::decode(log).expect("the log was encoded"),
            Entry::new(commit.header, input.into(), Vec::new()),
        ),
        2 => {
            let mut roster = Roster::new(vec![reader.id()], None, false);
            roster.add_package(reader.id(), input);
            roster.unusable().is_ok_and(|unusable| unusable.is_empty())
        }
        3 => Key::from_share(reader, restart.header, input).is_ok(),
        4 => key.open(*origin, input).inspect(|_| assert_eq!(input, envelope)).is_ok(),
        5 => payload_of(input).is_some(),
        6 => SignedMessage::decode(input).inspect(|signed| assert_eq!(signed.encode(), input)).is_ok(),
        7 => input
            .split_at_checked(64)
            .is_some_and(|(key, file)| FileKey::decode(key).and_then(|key| key.decrypt(file)).is_ok()),
        8 => Header::decode(input).inspect(|header| assert_eq!(header.encode(), input)).is_ok(),
        9 => Credential::decode(input).inspect(|credential| assert_eq!(credential.encode(), input)).is_ok(),
        _ => Authorization::decode(input, origin.conversation).inspect(|one| assert_eq!(one.encode(), input)).is_ok(),
    }
}

impl Published {
    fn read() -> Published {
        let all: Value =
            serde_json::from_str(include_str!("../../../gateway/sdk/keys/tests/messages.json")).expect("it is JSON");
        let text = |value: &Value| value.as_str().expect("it is a string").to_owned();
        let bytes = |value: &Value| base16ct::lower::decode_vec(text(value)).expect("it is hexadecimal");
        let user = |value: &Value| UserId(value.as_u64().expect("it is a user id"));
        let key: RecoveryKey = text(&all["users"][0]["recovery_key"]).parse().expect("it is a key");
        let entries = [&all["entries"][0], &all["entries"][1]].map(|entry| {
            let header = Header::decode(&bytes(&entry["header"])).expect("it is a header");
            Entry::new(header, bytes(&entry["commit"]), bytes(&entry["welcome"]))
        });
        let (conversation, message) = (entries[0].header.conversation, &all["entries"][0]["messages"][0]);
        let id = ClientMsgId(u128::from_str_radix(&text(&message["client_msg_id"]), 16).expect("it is an id"));
        let (reader, mut log) = (key.recovery_device(user(&all["users"][0]["id"])), KeyLog::new(conversation));
        let key = log.apply(&reader, &entries[0]).expect("the restart opens");
        let (envelope, origin) = (bytes(&message["envelope"]), Origin::new(conversation, user(&message["sender"]), id));
        Published { reader, entries, log: log.encode(), key, envelope, origin }
    }
}
