//! Parses and formats ids and record kinds.

use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId};
use uuid::Uuid;

use super::exit::Failure;

/// Parses a conversation id of 32 hex digits.
pub fn parse_id(text: &str) -> Option<ConversationId> {
    let is_id = text.len() == 32 && text.bytes().all(|b| b.is_ascii_hexdigit());
    let id = ConversationId(u128::from_str_radix(text, 16).ok().filter(|_| is_id)?);
    id.name().map(|_| id)
}

/// Parses a conversation id argument, or returns a usage error.
pub fn parse_conversation_id(text: &str) -> Result<ConversationId, Failure> {
    parse_id(text)
        .ok_or_else(|| Failure::Usage(format!("{text:?} is not a conversation id: expected 32 hexadecimal digits")))
}

/// Formats a client message id as a UUID.
pub fn format_as_uuid(id: ClientMsgId) -> String {
    Uuid::from_u128(id.0).to_string()
}

/// Returns the name of a record kind, as shown in output.
pub fn kind_name(kind: RecordKind) -> String {
    match kind.plain() {
        RecordKind::TEXT => "text".into(),
        RecordKind::CUSTOM => "custom".into(),
        RecordKind::IMAGE => "image".into(),
        RecordKind::VOICE => "voice".into(),
        RecordKind::VIDEO => "video".into(),
        RecordKind::FILE => "file".into(),
        RecordKind::LOCATION => "location".into(),
        RecordKind::CARD => "card".into(),
        RecordKind::FORWARD => "forward".into(),
        RecordKind::MERGED => "merged".into(),
        RecordKind::ENCRYPTED => "encrypted".into(),
        RecordKind::MEMBERSHIP => "membership".into(),
        RecordKind::RECALL => "recall".into(),
        RecordKind::GROUP_EDITED => "group".into(),
        RecordKind::EDIT => "edit".into(),
        RecordKind::REACTED => "reacted".into(),
        RecordKind::KEYS => "keys".into(),
        RecordKind::SIGNAL => "signal".into(),
        RecordKind::NOTE => "note".into(),
        RecordKind(other) => format!("kind-{other}"),
    }
}
