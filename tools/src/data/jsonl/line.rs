//! The kinds of line in an export, including the header and the trailer.
//!
//! Invariants: times are Unix milliseconds. A line is in canonical form if parsing it and serializing it again gives
//! the same bytes.

use logstore::segment::Item;
use serde::{Deserialize, Serialize};

use super::account::{Account, Name, Relation};
use super::ban::BanLine;
use super::changes::{ChangedLine, ReactorLine};
use super::conversation::Conversation;
use super::erased::ErasedLine;
use super::file::FileLine;
use super::keys::KeyItemLine;
use super::member::Member;
use super::paged::PagedLine;
use super::record::{Record, Trimmed};
use super::report::ReportLine;
use super::service_key::{ExportedServiceKey, RotatedKey};

/// The export format version that this code writes.
pub const FORMAT: u32 = 1;

/// One line of an export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Line {
    /// The first line.
    Export(Header),
    /// An account.
    Account(Account),
    /// An account name and the user who owns it.
    Name(Name),
    /// One user's side of a 1:1 conversation.
    Relation(Relation),
    /// A user's report.
    Report(ReportLine),
    /// A user who was erased.
    Erased(ErasedLine),
    /// A conversation; its members follow.
    Conversation(Conversation),
    /// A member of the preceding conversation.
    Member(Member),
    /// The edits and reactions of one message in the preceding conversation. These lines come after that conversation's
    /// `Member` lines.
    Changed(ChangedLine),
    /// A user who reacted to a message. These lines follow the `Changed` lines.
    Reactor(ReactorLine),
    /// A ban from the preceding conversation. These lines follow the `Reactor` lines.
    Ban(BanLine),
    /// Further recalled messages or hidden records of the preceding conversation. These lines follow the `Ban` lines.
    Paged(PagedLine),
    /// An item of the preceding conversation's key log. These lines follow the `Paged` lines.
    Key(KeyItemLine),
    /// A record.
    Record(Record),
    /// An export line for a range of records that were trimmed (removed from the start of their conversation).
    Trimmed(Trimmed),
    /// An uploaded file. These lines follow the records.
    File(FileLine),
    /// The last line.
    End(End),
}

/// The first line of an export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    /// The export format version; see [`FORMAT`].
    pub format: u32,
    /// Whether the export contains every conversation.
    pub complete: bool,
    /// The cluster's service keys, in order of name. Only a complete export has them.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub service_keys: Vec<ExportedServiceKey>,
    /// The revoked service keys whose tokens stay valid. Only a complete export has them.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub rotated_keys: Vec<RotatedKey>,
}

/// The last line: counts and a hash of all earlier lines.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct End {
    /// The number of lines that precede this one.
    pub lines: u64,
    /// Number of accounts.
    pub accounts: u64,
    /// Number of conversations.
    pub conversations: u64,
    /// Number of members across all exported conversations.
    pub members: u64,
    /// The number of records in the export, excluding those that were trimmed from the start of their conversations.
    pub records: u64,
    /// The BLAKE3 hash of the bytes of all export lines before this one.
    pub blake3: String,
}

impl Line {
    /// Serializes the line, including its newline.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec(self).expect("an export line always serializes to JSON");
        bytes.push(b'\n');
        bytes
    }

    /// Builds the export line for a record or a range of trimmed records.
    pub fn of_item(item: &Item) -> Line {
        match item {
            Item::Record(record) => Line::Record(Record::of(record)),
            Item::Trimmed(range) => Line::Trimmed(Trimmed::of(range)),
        }
    }
}

impl End {
    /// Adds `line` to the totals that the export's last line reports.
    pub fn count(&mut self, line: &Line) {
        self.lines += 1;
        match line {
            Line::Account(_) => self.accounts += 1,
            Line::Conversation(_) => self.conversations += 1,
            Line::Member(_) => self.members += 1,
            Line::Record(_) => self.records += 1,
            Line::Export(_) | Line::Name(_) | Line::Relation(_) | Line::Trimmed(_) | Line::File(_) | Line::End(_) => {}
            Line::Changed(_) | Line::Reactor(_) | Line::Ban(_) | Line::Paged(_) | Line::Key(_) | Line::Report(_) => {}
            Line::Erased(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use logstore::RecordKind;
    use logstore::id::{BodyHash, ClientMsgId, ConversationId, LogIndex, Ordinal, SeqId, ServerMsgId, TimeMs, UserId};
    use logstore::segment::{SealedBody, SealedRecord};
    use proptest::prelude::*;
    use sequencer::Send;

    use super::*;
    use crate::data::jsonl::member::{Personal, RoleName};
    use crate::data::jsonl::value::Number;

    prop_compose! {
        fn arbitrary_record()(
            numbers in any::<[u64; 5]>(),
            ids in any::<(u128, u128)>(),
            kind in any::<u8>(),
            bytes in prop_oneof![
                any::<String>().prop_map(|text| Some(text.into_bytes())),
                proptest::collection::vec(any::<u8>(), 0..80).prop_map(Some),
                Just(None)
            ],
            hash in proptest::option::of(any::<u64>()),
        ) -> SealedRecord {
            let kind = RecordKind(kind);
            let body = bytes.map_or(SealedBody::Removed, |bytes| SealedBody::Kept(bytes.into()));
            let derived = Send::hash_of(kind, body.kept().map_or(&[], |bytes| &bytes[..]));
            SealedRecord {
                conversation: ConversationId(ids.0),
                seq: SeqId(numbers[0]),
                ordinal: Ordinal(numbers[1]),
                kind,
                sender: UserId(numbers[2]),
                server_msg_id: ServerMsgId(numbers[3]),
                client_msg_id: ClientMsgId(ids.1),
                body_hash: hash.map_or(derived, BodyHash),
                time: TimeMs(numbers[4]),
                index: LogIndex(2),
                body,
            }
        }
    }

    fn parse_line(bytes: &[u8]) -> Line {
        assert_eq!(bytes.iter().filter(|byte| **byte == b'\n').count(), 1, "a line is one line");
        serde_json::from_slice(bytes).unwrap()
    }

    proptest! {
        #[test]
        fn a_record_round_trips_through_its_line(record in arbitrary_record()) {
            let bytes = Line::of_item(&Item::Record(record.clone())).to_bytes();
            let line = parse_line(&bytes);
            prop_assert_eq!(&line.to_bytes(), &bytes);
            let Line::Record(of) = line else { panic!("a record") };
            prop_assert_eq!(of.sealed(LogIndex(2)).unwrap(), record);
        }

        #[test]
        fn a_member_round_trips_through_its_line(
            numbers in any::<[u64; 8]>(),
            intervals in proptest::collection::vec(any::<(u64, u64)>(), 0..5),
            role in 0..3u8,
            personal in proptest::option::of((any::<[bool; 3]>(), any::<u64>(), proptest::collection::vec(any::<u64>(), 0..4))),
            (nickname, confirmed, extra) in ("\\PC{0,9}", 0..3u64, "\\PC{0,9}"),
            (name_at_leave, opened) in (proptest::option::of("\\PC{0,9}"), any::<bool>()),
            later in (proptest::option::of(1..u64::MAX), proptest::option::of(any::<String>())),
        ) {
            let personal = personal.map(|([pinned, archived, unread], muted_until_ms, hidden)| Personal {
                paged_hidden: None,
                pinned, muted_until_ms, archived, unread, hidden, hidden_below: later.0, draft: later.1,
            });
            let role = [RoleName::Owner, RoleName::Admin, RoleName::Member][usize::from(role)];
            let [user, visible_from, delivered, read, read_ordinal, join_ordinal, left_ordinal, left_ms] = numbers;
            let member = Member {
                user: Number(user), role, visible_from, delivered, read, read_ordinal, join_ordinal, left_ordinal, left_ms, intervals, personal,
                nickname, confirmed, name_at_leave, opened, extra,
            };
            prop_assert_eq!(&Member::of(UserId(user), &member.row(LogIndex(9))), &member);
            let line = Line::Member(member);
            prop_assert_eq!(parse_line(&line.to_bytes()), line);
        }

        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = serde_json::from_slice::<Line>(&bytes);
        }
    }

    #[test]
    fn unknown_fields_are_rejected() {
        for line in [
            r#"{"export":{"format":1,"complete":true,"more":1}}"#,
            r#"{"account":{"user":"1","name":"a","password_phc":"","created_ms":1,"admin":true}}"#,
            r#"{"account":{"user":1,"name":"a","password_phc":"","created_ms":1}}"#,
            r#"{"unheard_of":{}}"#,
        ] {
            assert!(serde_json::from_str::<Line>(line).is_err(), "{line}");
        }
    }
}
