//! The published test messages, which are never regenerated.

use serde_json::Value;
use skein_ids::{ClientMsgId, ConversationId, UserId};
use skein_keys::{Entry, FileKey, Header, Identity, KeyLog, Origin, RecoveryKey, safety_number};

fn published() -> Value {
    serde_json::from_str(include_str!("../messages.json")).unwrap()
}

fn bytes(hex: &Value) -> Vec<u8> {
    base16ct::lower::decode_vec(hex.as_str().unwrap()).unwrap()
}

fn array<const N: usize>(hex: &Value) -> [u8; N] {
    bytes(hex).try_into().unwrap()
}

pub fn recovery_key() -> String {
    published()["users"][0]["recovery_key"].as_str().unwrap().into()
}

#[test]
fn a_recovery_key_alone_opens_the_published_messages() {
    let all = published();
    let conversation = ConversationId::from_bytes(array(&all["conversation"]));
    let named = |user: &Value| (UserId(user["id"].as_u64().unwrap()), Identity(array(&user["identity"])));
    for user in all["users"].as_array().unwrap() {
        let key: RecoveryKey = user["recovery_key"].as_str().unwrap().parse().unwrap();
        let (device, mut log) = (key.recovery_device(named(user).0), KeyLog::new(conversation));
        assert_eq!(device.package().unwrap(), bytes(&user["recovery_package"]));
        for entry in all["entries"].as_array().unwrap() {
            let header = Header::decode(&bytes(&entry["header"])).unwrap();
            let key =
                log.apply(&device, &Entry::new(header, bytes(&entry["commit"]), bytes(&entry["welcome"]))).unwrap();
            for message in entry["messages"].as_array().unwrap() {
                let id = ClientMsgId(u128::from_be_bytes(array(&message["client_msg_id"])));
                let origin = Origin::new(conversation, UserId(message["sender"].as_u64().unwrap()), id);
                let opened = key.open(origin, &bytes(&message["envelope"])).ok();
                let expected =
                    message.get("payload").map(|payload| (message["revision"].as_u64().unwrap(), bytes(payload)));
                assert_eq!(opened.map(|opened| (opened.revision, opened.payload)), expected, "{}", message["case"]);
            }
        }
    }
    assert_eq!(safety_number(named(&all["users"][1]), named(&all["users"][0])), all["safety_number"]);
    let file = FileKey::decode(&[bytes(&all["file"]["key"]), bytes(&all["file"]["sha256"])].concat()).unwrap();
    assert_eq!(file.decrypt(&bytes(&all["file"]["ciphertext"])), Ok(bytes(&all["file"]["content"])));
}
