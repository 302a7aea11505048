//! Writes an export of one group and one 1:1, in the format of `docs/format.md`. Importing it takes long enough to be
//! interrupted.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use logstore::id::{ConversationId, ServerMsgId, UserId};

/// The time at which the messages were sent.
const SENT_AT_MS: u64 = ServerMsgId::EPOCH_MS + 40_000_000_000;

/// A generated export.
pub struct LongExport {
    /// Path of the export file.
    pub path: PathBuf,
    /// The ids of the two conversations, in the order in which their records appear in the export.
    pub conversations: [ConversationId; 2],
    /// The number of records per conversation.
    pub records: u64,
}

/// The export's users.
pub const PEOPLE: [(&str, UserId); 2] = [("ann", user(1)), ("ben", user(2))];

const fn user(n: u64) -> UserId {
    UserId((SENT_AT_MS - ServerMsgId::EPOCH_MS) << 21 | n)
}

impl LongExport {
    /// Writes two conversations, each with `records` records of about 2 KB.
    pub fn write(path: &Path, records: u64) -> LongExport {
        let [(_, ann), (_, ben)] = PEOPLE;
        let mut conversations = [ConversationId::group(0x77), ConversationId::direct(ann, ben)];
        let mut lines = String::from("{\"export\":{\"format\":1,\"complete\":false}}\n");
        write_accounts(&mut lines);
        // An export orders conversation rows by id, and records by their conversation's hash bucket.
        conversations.sort();
        conversations.iter().for_each(|id| write_conversation(&mut lines, *id, records));
        conversations.sort_by_key(|id| (id.bucket(), *id));
        for (place, id) in conversations.iter().enumerate() {
            (1..=records).for_each(|seq| write_record(&mut lines, *id, seq, place as u64 * records + seq));
        }
        let export = LongExport { path: path.to_owned(), conversations, records };
        export.write_with_trailer(lines);
        export
    }

    /// Writes a copy of the export with `line` applied to each line, and a matching checksum.
    pub fn rewritten(&self, path: &Path, line: impl Fn(&str) -> String) -> LongExport {
        let text = std::fs::read_to_string(&self.path).unwrap();
        let but_last = text.lines().filter(|line| !line.starts_with("{\"end\""));
        let export = LongExport { path: path.to_owned(), ..*self };
        export.write_with_trailer(but_last.map(|text| line(text) + "\n").collect());
        export
    }

    fn write_with_trailer(&self, mut lines: String) {
        let (count, hash, records) = (lines.lines().count(), blake3::hash(lines.as_bytes()), 2 * self.records);
        writeln!(
            lines,
            "{{\"end\":{{\"lines\":{count},\"accounts\":2,\"conversations\":2,\"members\":4,\"records\":{records},\"blake3\":\"{hash}\"}}}}"
        )
        .unwrap();
        std::fs::write(&self.path, lines).unwrap();
    }

    /// The id of the first record of the first conversation.
    pub fn first_id(&self) -> String {
        server_msg_id(1, 1).to_string()
    }

    /// The path as a command-line argument.
    pub fn arg(&self) -> &str {
        self.path.to_str().unwrap()
    }
}

fn write_accounts(lines: &mut String) {
    for (name, user) in PEOPLE {
        writeln!(
            lines,
            "{{\"account\":{{\"user\":\"{user}\",\"name\":\"{name}\",\"password_phc\":\"\",\"created_ms\":{SENT_AT_MS}}}}}"
        )
        .unwrap();
    }
    for (name, user) in PEOPLE {
        let request = format!("{:032x}", user.0);
        writeln!(
            lines,
            "{{\"name\":{{\"name\":\"{name}\",\"user\":\"{user}\",\"request\":\"{request}\",\"claimed_ms\":{SENT_AT_MS}}}}}"
        )
        .unwrap();
    }
    let [(_, ann), (_, ben)] = PEOPLE;
    for (user, peer) in [(ann, ben), (ben, ann)] {
        writeln!(lines, "{{\"relation\":{{\"user\":\"{user}\",\"peer\":\"{peer}\",\"exists\":true}}}}").unwrap();
    }
}

fn is_group(id: ConversationId) -> bool {
    id == ConversationId::group(0x77)
}

fn write_conversation(lines: &mut String, id: ConversationId, records: u64) {
    let last_ms = SENT_AT_MS + records;
    let owner = PEOPLE[0].1;
    let what = match is_group(id) {
        true => format!(
            "\"group\":{{\"name\":\"elsewhere\",\"owner\":\"{owner}\",\"creator\":\"{owner}\",\"request\":\"{:032x}\",\"asked\":\"5\",\"created_ms\":{SENT_AT_MS}}}",
            7
        ),
        false => "\"direct\":{\"low\":3,\"high\":3}".to_owned(),
    };
    writeln!(
        lines,
        "{{\"conversation\":{{\"conversation\":\"{:032x}\",\"last_seq\":{records},\"last_ordinal\":{records},\"last_time_ms\":{last_ms},{what}}}}}",
        id.0
    )
    .unwrap();
    for (at, (_, user)) in PEOPLE.into_iter().enumerate() {
        let role = if at == 0 && is_group(id) { "owner" } else { "member" };
        writeln!(
            lines,
            "{{\"member\":{{\"user\":\"{user}\",\"role\":\"{role}\",\"visible_from\":1,\"delivered\":1,\"read\":1,\"read_ordinal\":1,\"join_ordinal\":0,\"left_ordinal\":0,\"left_ms\":0,\"intervals\":[[1,0]]}}}}"
        )
        .unwrap();
    }
}

/// Returns a message id as shard 77 of a larger cluster would assign it.
fn server_msg_id(seq: u64, n: u64) -> u64 {
    (SENT_AT_MS + seq - ServerMsgId::EPOCH_MS) << 22 | 77 << 10 | (n & 0x3ff)
}

/// Appends one record to the export's lines. `n` makes the record unique within the export.
fn write_record(lines: &mut String, id: ConversationId, seq: u64, n: u64) {
    let (sender, time_ms) = (PEOPLE[(seq % 2) as usize].1, SENT_AT_MS + seq);
    let (server, client) = (server_msg_id(seq, n), u128::from(time_ms) << 80 | 7 << 76 | 2 << 62 | u128::from(n));
    let text = format!("{seq} of long ago ").repeat(128);
    writeln!(
        lines,
        "{{\"record\":{{\"conversation\":\"{:032x}\",\"seq\":{seq},\"ordinal\":{seq},\"kind\":1,\"sender\":\"{sender}\",\"server_msg_id\":\"{server}\",\"client_msg_id\":\"{client:032x}\",\"time_ms\":{time_ms},\"text\":\"{text}\"}}}}",
        id.0
    )
    .unwrap();
}
