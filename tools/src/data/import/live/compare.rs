//! Compares an input with the cluster, to find what is already imported and what conflicts.
//!
//! The comparison changes nothing. Conflicts are reported by id and name.

use std::fs::File;
use std::io::{BufReader, Seek};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail};
use gateway::client::{Connection, IMPORT_BYTES_MAX, ImportPlace};
use hashbrown::{HashMap, HashSet};
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, ConversationName, SeqId, UserId};
use sequencer::state::{ExternalIdRow, SKEW_MS};
use sequencer::{Import, ImportId, Level};

use super::sender::encoded_import_len;
use super::steps;
use crate::common::exit::Failure;
use crate::common::progress::Progress;
use crate::data::import::fill::Erased;
use crate::data::jsonl::account::{Account, Name};
use crate::data::jsonl::conversation::Conversation;
use crate::data::jsonl::line::Line;
use crate::data::jsonl::read::Lines;
use crate::data::jsonl::record::Record;
use crate::data::jsonl::value::HexId;
use crate::data::jsonl::verify::VerifiedExportSummary;

/// Maximum number of items in one query to the cluster. `QUERY_BYTES_MAX` also limits the size of a query, whose
/// largest items are names.
const QUERY_ITEMS_MAX: usize = 500;
const QUERY_BYTES_MAX: usize = 32 << 10;
/// Maximum number of conflicts to report.
const REPORTED_CONFLICTS_MAX: usize = 10;

/// The part of the input that still has to be imported into the cluster.
#[derive(Default)]
pub struct RemainingImport {
    /// The import progress of each conversation that is already in the cluster, fully or partly.
    standing: HashMap<ConversationId, ImportState>,
    /// The accounts that the cluster has already.
    pub accounts_there: HashSet<UserId>,
    /// Number of accounts to create.
    pub accounts_new: u64,
    /// Number of records to send.
    pub records_to_send: u64,
}

#[derive(Clone, Copy)]
enum ImportState {
    /// The conversation is partly imported: its records up to this seq_id are already stored.
    Upto(SeqId),
    /// This import has already stored the whole conversation.
    Over,
}

impl RemainingImport {
    /// Whether a conversation still has to be imported, wholly or in part.
    pub fn needs_import(&self, conversation: ConversationId) -> bool {
        !matches!(self.standing.get(&conversation), Some(ImportState::Over))
    }

    /// Whether the record still has to be sent to the cluster.
    pub fn lacks(&self, record: &Record) -> bool {
        match self.standing.get(&ConversationId(record.conversation.0)) {
            Some(ImportState::Over) => false,
            Some(ImportState::Upto(last)) => record.seq > last.0,
            None => true,
        }
    }

    /// Whether a conversation is partly imported.
    pub fn is_unfinished(&self, conversation: ConversationId) -> bool {
        matches!(self.standing.get(&conversation), Some(ImportState::Upto(_)))
    }

    /// Returns the newest imported seq_id of each partly imported conversation.
    pub fn unfinished(&self) -> impl Iterator<Item = SeqId> {
        self.standing.values().filter_map(|standing| match standing {
            ImportState::Upto(last) => Some(*last),
            ImportState::Over => None,
        })
    }

    /// Returns the number of fully imported conversations.
    pub fn complete_count(&self) -> u64 {
        self.standing.values().filter(|standing| matches!(standing, ImportState::Over)).count() as u64
    }
}

/// Rereads the whole input and checks every item against the cluster.
pub async fn compare(
    input: &mut File,
    verified: &VerifiedExportSummary,
    import: ImportId,
    connection: &Connection,
) -> Result<RemainingImport, Failure> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is before 1970")?;
    let ahead = u64::try_from(now.as_millis()).unwrap_or(u64::MAX).saturating_add(SKEW_MS);
    if verified.time.0 > ahead {
        return Err(
            anyhow::anyhow!("the input has timestamps in the future: the latest is {} ms", verified.time.0).into()
        );
    }
    input.rewind()?;
    let progress = Progress::begin("compared", verified.end.lines);
    let mut lines = Lines::new(BufReader::with_capacity(crate::data::import::BUFFER_BYTES, &*input));
    let mut asker = ClusterComparer::new(connection, import, ahead);
    while let Some(line) = lines.next_line()? {
        progress.add(1);
        asker.compare_line(line).await?;
    }
    asker.run_pending_lookups().await?;
    asker.finish()
}

/// Refuses data that the cluster cannot serve yet. An older release would store foreign hashes without a check.
pub fn check_format_level(verified: &VerifiedExportSummary, level: Level) -> Result<(), Failure> {
    if verified.inventory.encrypted_conversations > 0 {
        let why = "encrypted conversations can be imported only into a new data directory";
        return Err(Failure::Refused(anyhow::anyhow!("nothing was changed: {why}")));
    }
    let needs = match () {
        () if level < Level::EIGHTH && (verified.has_foreign_hashes || !verified.external_id_keys.is_empty()) => {
            "external ids, and bcrypt and PBKDF2 hashes, need format level 8"
        }
        () if level < Level::TENTH && verified.inventory.has_plain_records => {
            "the records of a plain import need format level 10"
        }
        () if level < Level::ELEVENTH && !verified.thread_roots.is_empty() => "threads need format level 11",
        () => return Ok(()),
    };
    Err(Failure::Refused(anyhow::anyhow!("nothing was changed: {needs}; run `skein cluster upgrade`")))
}

/// Queries the import progress of each conversation, ignoring conflicts.
pub async fn query_progress(
    input: &mut File,
    verified: &VerifiedExportSummary,
    import: ImportId,
    connection: &Connection,
) -> Result<RemainingImport, Failure> {
    let mut asker = ClusterComparer::new(connection, import, u64::MAX);
    let mut lines = super::read_lines_before_records(input, verified)?;
    while let Some(line) = lines.next_line()? {
        if matches!(line, Line::Conversation(_)) {
            asker.compare_line(line).await?;
        }
    }
    super::check_input_unchanged(&lines, verified)?;
    asker.run_pending_lookups().await?;
    Ok(asker.plan)
}

/// Whether the conversation is a user's system log, which holds notifications such as friend requests.
fn is_system_log(conversation: ConversationId) -> bool {
    matches!(conversation.name(), Some(ConversationName::System(_)))
}

/// Input items waiting to be checked against the cluster in the next request.
#[derive(Default)]
struct PendingQueries {
    accounts: Vec<Account>,
    names: Vec<Name>,
    conversations: Vec<ConversationId>,
    bytes: usize,
}

struct ClusterComparer<'a> {
    connection: &'a Connection,
    import: ImportId,
    ahead: u64,
    asked: PendingQueries,
    plan: RemainingImport,
    wrong: Vec<String>,
}

impl<'a> ClusterComparer<'a> {
    fn new(connection: &'a Connection, import: ImportId, ahead: u64) -> ClusterComparer<'a> {
        ClusterComparer {
            connection,
            import,
            ahead,
            asked: PendingQueries::default(),
            plan: RemainingImport::default(),
            wrong: Vec::new(),
        }
    }

    async fn compare_line(&mut self, line: Line) -> Result<(), Failure> {
        match line {
            Line::Account(account) => {
                self.asked.bytes += 9;
                if let Some(key) = account.external_id_key() {
                    self.asked.bytes += key.name.len() + 4;
                    self.asked.names.push(key);
                }
                self.asked.accounts.push(account);
            }
            Line::Name(name) => {
                self.asked.bytes += name.name.len() + 4;
                self.asked.names.push(name);
            }
            // Skip the users' system logs (their notification conversations), because a running cluster writes its own.
            Line::Conversation(Conversation { conversation: HexId(id), .. }) if is_system_log(ConversationId(id)) => {
                self.plan.standing.insert(ConversationId(id), ImportState::Over);
            }
            Line::Conversation(conversation) => {
                self.check_conversation(&conversation);
                self.asked.bytes += 18;
                self.asked.conversations.push(ConversationId(conversation.conversation.0));
            }
            Line::Record(_) if self.asked.bytes > 0 => {
                self.run_pending_lookups().await?;
                self.check_record(line);
            }
            line => self.check_record(line),
        }
        let asked = self.asked.accounts.len() + self.asked.names.len() + self.asked.conversations.len();
        if asked >= QUERY_ITEMS_MAX || self.asked.bytes >= QUERY_BYTES_MAX {
            self.run_pending_lookups().await
        } else {
            Ok(())
        }
    }

    fn check_record(&mut self, line: Line) {
        let Line::Record(record) = line else { return };
        if !self.plan.lacks(&record) {
            return;
        }
        self.plan.records_to_send += 1;
        let named = format!("record {} of conversation {}", record.seq, record.conversation);
        let is_creation = record.seq == 1 && RecordKind(record.kind) == RecordKind::MEMBERSHIP;
        if !is_creation
            && !ClientMsgId(record.client_msg_id.0).is_imported()
            && ClientMsgId(record.client_msg_id.0).timestamp().0 > self.ahead
        {
            self.wrong.push(format!("{named}: the record's client_msg_id has a timestamp in the future"));
        }
        match steps::record(self.import, record, &Erased::new()) {
            Ok(Import::Record(record)) if !record.has_possible_sender() => {
                self.wrong.push(format!("{named}: user {} is not a possible sender of this record", record.sender));
            }
            Ok(step) => self.check_request_size(&named, &step),
            Err(what) => self.wrong.push(format!("{named}: {what}")),
        }
    }

    fn check_conversation(&mut self, line: &Conversation) {
        let named = format!("conversation {}", line.conversation);
        if line.upkeep.as_ref().is_some_and(|keep| keep.before > 1) {
            self.wrong.push(format!(
                "{named}: this conversation has trimmed records, so it can be imported only into a new data \
                     directory"
            ));
        }
        let (conversation, import) = (ConversationId(line.conversation.0), self.import);
        let row = line.clone().row(sequencer::founding::CONTENT_INDEX, 0);
        self.check_request_size(&named, &Import::Begin { conversation, import, row });
    }

    fn check_request_size(&mut self, named: &str, step: &Import) {
        let bytes = encoded_import_len(step);
        if bytes > IMPORT_BYTES_MAX {
            self.wrong.push(format!("{named}: {bytes} bytes exceed the request limit ({IMPORT_BYTES_MAX})"));
        }
    }

    async fn run_pending_lookups(&mut self) -> Result<(), Failure> {
        let PendingQueries { accounts, names, conversations, .. } = std::mem::take(&mut self.asked);
        let users: Vec<UserId> = accounts.iter().map(|account| UserId(account.user.0)).collect();
        let asked_names: Vec<String> = names.iter().map(|name| name.name.clone()).collect();
        let look = self.connection.look_import(&users, &asked_names, &conversations).await?;
        let there: HashMap<UserId, &str> = look.users.iter().map(|user| (user.id, user.name.as_str())).collect();
        for account in &accounts {
            match there.get(&UserId(account.user.0)) {
                None => self.plan.accounts_new += 1,
                Some(name) if *name == account.name => drop(self.plan.accounts_there.insert(UserId(account.user.0))),
                Some(name) => {
                    let what = format!("account {} ({}) is named {name} on the server", account.user, account.name);
                    self.wrong.push(what);
                }
            }
        }
        let there: HashMap<&str, UserId> = look.names.iter().map(|user| (user.name.as_str(), user.id)).collect();
        for name in &names {
            if let Some(user) = there.get(name.name.as_str()).filter(|user| user.0 != name.user.0) {
                let is_external_id = name.name.starts_with(ExternalIdRow::NAME_KEY_PREFIX);
                let what = if is_external_id { "external id".to_owned() } else { format!("name {}", name.name) };
                self.wrong.push(format!("the {what} of account {} belongs to account {user} on the server", name.user));
            }
        }
        look.conversations.iter().for_each(|place| self.check_import_state(place));
        Ok(())
    }

    fn check_import_state(&mut self, place: &ImportPlace) {
        let ImportPlace { conversation, last_seq, is_empty, import } = *place;
        match import {
            Some((import, true)) if import == self.import => {
                self.plan.standing.insert(conversation, ImportState::Over);
            }
            Some((import, false)) if import == self.import => {
                self.plan.standing.insert(conversation, ImportState::Upto(last_seq));
            }
            Some((import, false)) => {
                self.wrong.push(format!(
                    "conversation {conversation} is being imported from another input ({:032x})",
                    import.0
                ));
            }
            _ if is_empty => {}
            _ => self
                .wrong
                .push(format!("conversation {conversation} is not empty on the server: it has had {last_seq} records")),
        }
    }

    fn finish(self) -> Result<RemainingImport, Failure> {
        let more = self.wrong.len().saturating_sub(REPORTED_CONFLICTS_MAX);
        if self.wrong.is_empty() {
            return Ok(self.plan);
        }
        let named = self.wrong[..self.wrong.len().min(REPORTED_CONFLICTS_MAX)].join("; ");
        let more = if more > 0 { format!("; and {more} more") } else { String::new() };
        let refused = || -> anyhow::Result<RemainingImport> { bail!("nothing was changed: {named}{more}") };
        Ok(refused()?)
    }
}
