//! Finds the copies of erased users' text in a shard's segments.
//!
//! Invariants: the search reads every record and every version of every row, because a forwarded copy can be in any
//! conversation. One pass serves all erased users. Memory use grows with what these users wrote, not with the size of
//! the shard.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use logstore::id::{ConversationId, LogIndex, MediaId, SegmentOrdinal, SeqId, UserId};
use logstore::segment::{Item, SealedRecord, Segment};
use logstore::{RecordKind, SegmentSet};
use skein_model::extras;

use super::body::{CopiedText, CopiedTextOrigin, erasable_texts, find_copied_texts, original_text_hash};
use crate::redaction::Erased;
use crate::state::{Friendship, Key, ReactedBody, ReportRow, ThreadRow, greeting_author, redacted_rows};
use crate::state::{KeyLogRow, text_hash};
use crate::store::Row;
use crate::{Error, GroupEdited, Malformed, Redaction, Result};

/// The result of searching for copies of erased users' text: the redactions needed to remove those copies.
pub(crate) struct SearchResults {
    /// The redactions (removals of copied text) to propose. Redactions of state rows come before redactions of records.
    /// The search finds some rows only through unredacted records, so if the records were redacted first, a repeated
    /// search would miss those rows.
    pub(crate) steps: Vec<Redaction>,
    /// The affected state rows, with all redactions in `steps` applied. This assumes that the segments hold the shard's
    /// whole state.
    pub(crate) rows: BTreeMap<Key, Row>,
    pub(crate) attachments: Attachments,
}

/// The media files that the erased messages of each user refer to.
#[derive(Default)]
pub(crate) struct Attachments(pub(crate) BTreeMap<UserId, BTreeSet<MediaId>>);

impl Attachments {
    /// Adds the files of a segment that the search has not read. Reads the segment's file.
    pub(crate) fn add_segment(&mut self, segment: &Arc<Segment>, erased: &Erased) -> Result<()> {
        for item in segment.items() {
            if let Item::Record(record) = item?
                && !record.kind.is_made()
                && erased.get(&record.sender).is_some_and(|erased| record.index <= erased.upto)
            {
                self.add(&record);
            }
        }
        Ok(())
    }

    fn add(&mut self, record: &SealedRecord) {
        for media in record.body.kept().into_iter().flat_map(|body| extras::media_of(record.kind, body)) {
            self.0.entry(record.sender).or_default().insert(media);
        }
    }
}

/// Searches all segments for copies of the erased users' text. Reads files; ends early with
/// [`logstore::Error::Cancelled`] when `should_continue` returns false.
pub(crate) fn search(set: &SegmentSet, erased: &Erased, should_continue: &dyn Fn() -> bool) -> Result<SearchResults> {
    let mut search = CopiedTextSearch {
        set,
        erased,
        should_continue,
        places: BTreeMap::new(),
        sent: BTreeSet::new(),
        steps: BTreeSet::new(),
        rows: BTreeMap::new(),
        attachments: Attachments::default(),
    };
    search.visit_rows(|key| !matches!(key, Key::Changes(..)), CopiedTextSearch::check_row_authors)?;
    // Scan the reaction counts in a second pass: which reactions remain is known only after the first pass has removed
    // those of erased users.
    search.visit_rows(|key| matches!(key, Key::Changes(..)), CopiedTextSearch::check_reaction_counts)?;
    for segment in set.segments() {
        for item in segment.items() {
            search.check_cancelled()?;
            if let Item::Record(record) = item? {
                search.check_record(&record)?;
            }
        }
    }
    Ok(SearchResults { steps: search.steps.into_iter().collect(), rows: search.rows, attachments: search.attachments })
}

struct CopiedTextSearch<'a> {
    set: &'a SegmentSet,
    erased: &'a Erased,
    should_continue: &'a dyn Fn() -> bool,
    /// The conversations in which an erased user is or was a member. Each maps to one such user.
    places: BTreeMap<ConversationId, UserId>,
    /// The messages whose existing quotes must be removed: messages sent by erased users, and forwards of those
    /// messages.
    sent: BTreeSet<(ConversationId, SeqId)>,
    steps: BTreeSet<Redaction>,
    /// The state rows that the redactions (removals of an erased user's text) found so far have changed, with their new
    /// values.
    rows: BTreeMap<Key, Row>,
    attachments: Attachments,
}

impl CopiedTextSearch<'_> {
    fn visit_rows(&mut self, wanted: fn(&Key) -> bool, visit: fn(&mut Self, &Key, &Row) -> Result<()>) -> Result<()> {
        for segment in self.set.segments() {
            for row in segment.delta_rows() {
                self.check_cancelled()?;
                let row = row?;
                let key = Key::decode(&row.key).map_err(|bad| self.malformed_row_error(&row.key, bad))?;
                if let Some(value) = row.value.filter(|_| key.may_hold_words() && wanted(&key)) {
                    let decoded = Row::decode(&key, &value).map_err(|bad| self.malformed_row_error(&row.key, bad))?;
                    visit(self, &key, &decoded)?;
                }
            }
        }
        Ok(())
    }

    /// Checks one stored version of a row for text written by erased users, and adds a redaction for each such author.
    fn check_row_authors(&mut self, key: &Key, row: &Row) -> Result<()> {
        if let Key::Member(conversation, user) = key
            && self.erased.contains_key(user)
        {
            self.places.insert(*conversation, *user);
        }
        if let Row::Thread(page) = row {
            return self.check_thread_page(key, page);
        }
        if let (Some(user), Row::KeyLog(KeyLogRow::Piece { upload, .. })) = (KeyLogRow::uploader(key), row)
            && self.erased.contains_key(&user)
        {
            return self.add_row_redaction(user, key, vec![*upload]);
        }
        for user in row_text_authors(key, row) {
            if self.erased.contains_key(&user) {
                self.add_row_redaction(user, key, Vec::new())?;
            }
        }
        Ok(())
    }

    /// Removes erased replies from a thread, whose count would include them once the erasure is no longer pending.
    fn check_thread_page(&mut self, key: &Key, page: &ThreadRow) -> Result<()> {
        for reply in &page.replies {
            if let Some(erased) = self.erased.get(&reply.sender).filter(|erased| reply.index <= erased.upto) {
                self.add_row_redaction(reply.sender, key, vec![erased.upto.0])?;
            }
        }
        Ok(())
    }

    /// Checks one stored version of a row of reaction counts. If the row lists a reaction text that no user currently
    /// reacts with, the row is redacted, because an erased user may have written that text.
    fn check_reaction_counts(&mut self, key: &Key, row: &Row) -> Result<()> {
        let (Key::Changes(conversation, _), Row::Changes(row)) = (key, row) else { return Ok(()) };
        let Some(&user) = self.places.get(conversation) else { return Ok(()) };
        for changed in row.messages.iter().filter(|changed| !changed.reactions.is_empty()) {
            let left = self.reactions_remaining_after_redaction(*conversation, changed.seq)?;
            if changed.reactions.iter().any(|reaction| !reaction.text.is_empty() && !left.contains(&reaction.text)) {
                return self.add_row_redaction(user, key, Vec::new());
            }
        }
        Ok(())
    }

    fn check_record(&mut self, record: &SealedRecord) -> Result<()> {
        if !record.kind.is_made() && self.is_erased(record.sender, record.index) {
            self.sent.insert((record.conversation, record.seq));
            self.attachments.add(record);
            return Ok(());
        }
        let Some(body) = record.body.kept() else { return Ok(()) };
        if record.kind == RecordKind::REACTED {
            return self.check_reaction_record(record, body);
        }
        for copy in find_copied_texts(record.kind, record.sender, body) {
            if !self.is_copy_of_erased_message(record, &copy) {
                continue;
            }
            self.add_record_redaction(record, copy.part);
            match copy.source {
                // This record forwards the erased text. A reply that quotes this record repeats its preview text, so
                // such quotes must be redacted too.
                CopiedTextOrigin::Forward(_) => self.sent.extend([(record.conversation, record.seq)]),
                CopiedTextOrigin::GroupEdit => self.redact_group_edit_row(record.conversation, copy.author, body)?,
                CopiedTextOrigin::Quote(_) => {}
            }
        }
        Ok(())
    }

    fn is_copy_of_erased_message(&self, record: &SealedRecord, copy: &CopiedText) -> bool {
        let is_source_erased = match copy.source {
            CopiedTextOrigin::Quote(seq) => self.sent.contains(&(record.conversation, seq)),
            CopiedTextOrigin::Forward(sent_at) => {
                self.erased.get(&copy.author).is_some_and(|erased| sent_at <= erased.asked)
            }
            CopiedTextOrigin::GroupEdit => false,
        };
        is_source_erased || self.is_erased(copy.author, record.index)
    }

    /// Checks a record that lists a message's reactions, and adds a redaction for each listed reaction that the message
    /// no longer has. This runs even if the record's sender is not erased, because the record lists everyone's
    /// reactions at that time.
    fn check_reaction_record(&mut self, record: &SealedRecord, body: &[u8]) -> Result<()> {
        let reacted = self.places.contains_key(&record.conversation).then(|| ReactedBody::decode(body));
        let Some(reacted) = reacted.flatten() else { return Ok(()) };
        let left = self.reactions_remaining_after_redaction(record.conversation, reacted.seq)?;
        for reaction in reacted.counts.iter().filter(|reaction| !left.contains(&reaction.text)) {
            self.add_record_redaction(record, text_hash(&reaction.text));
        }
        Ok(())
    }

    /// Adds a redaction for the state row that a group edit changed, because that row may still contain the text from
    /// the edit.
    fn redact_group_edit_row(&mut self, group: ConversationId, user: UserId, body: &[u8]) -> Result<()> {
        let Some(mut edit) = GroupEdited::decode(body) else { return Ok(()) };
        let texts = erasable_texts(&mut edit).into_iter().map(|text| original_text_hash(text)).collect();
        match edit {
            GroupEdited::Nicknamed { user: member, .. } | GroupEdited::MemberExtra { user: member, .. } => {
                self.add_row_redaction(user, &Key::Member(group, member), texts)
            }
            _ => self.add_row_redaction(user, &Key::Conversation(group), texts),
        }
    }

    fn add_record_redaction(&mut self, record: &SealedRecord, part: u64) {
        self.steps.insert(Redaction::Record { conversation: record.conversation, seq: record.seq, part });
    }

    fn add_row_redaction(&mut self, user: UserId, key: &Key, texts: Vec<u64>) -> Result<()> {
        if !self.steps.insert(Redaction::Row { user, key: key.clone(), texts: texts.clone() }) {
            return Ok(());
        }
        let mut failed = None;
        let last = self.set.segments().last().map_or(LogIndex(0), |segment| segment.span().upto);
        let get = |key: &Key| self.current_row(key).map_err(|error| failed = Some(error)).ok().flatten();
        let rows = redacted_rows(user, key, &texts, last, get);
        self.rows.extend(rows);
        failed.map_or(Ok(()), Err)
    }

    /// The reaction texts that remain on a message once the redactions found so far are applied.
    fn reactions_remaining_after_redaction(&self, conversation: ConversationId, seq: SeqId) -> Result<Vec<String>> {
        let Some(Row::Changes(row)) = self.current_row(&Key::changes(conversation, seq))? else {
            return Ok(Vec::new());
        };
        Ok(row.get(seq).into_iter().flat_map(|changed| changed.counts()).map(|left| left.text.clone()).collect())
    }

    fn current_row(&self, key: &Key) -> Result<Option<Row>> {
        if let Some(row) = self.rows.get(key) {
            return Ok(Some(row.clone()));
        }
        let bytes = key.encode();
        let value = self.set.delta_get(&bytes, SegmentOrdinal(0))?.flatten();
        value.map(|value| Row::decode(key, &value).map_err(|bad| self.malformed_row_error(&bytes, bad))).transpose()
    }

    fn is_erased(&self, user: UserId, index: LogIndex) -> bool {
        self.erased.get(&user).is_some_and(|erased| index <= erased.upto)
    }

    fn check_cancelled(&self) -> Result<()> {
        if (self.should_continue)() { Ok(()) } else { Err(logstore::Error::Cancelled.into()) }
    }

    fn malformed_row_error(&self, key: &[u8], bad: Malformed) -> Error {
        Error::Row {
            shard: self.set.manifest().shard(),
            key: format!("{key:02x?}"),
            offset: bad.offset,
            what: bad.what,
        }
    }
}

/// The users who wrote the text stored in a state row. Only authors that the row or its key names are returned.
fn row_text_authors(key: &Key, row: &Row) -> Vec<UserId> {
    match (key, row) {
        (_, Row::Conversation(row)) => {
            let of_drafts = row.upkeep.iter().flat_map(|kept| &kept.drafts).map(|(user, _)| *user);
            of_drafts.chain(row.settings.as_ref().and_then(|settings| settings.extra.author())).collect()
        }
        (Key::Member(_, user), Row::Member(row)) => {
            let has_draft = row.personal.as_ref().is_some_and(|personal| personal.draft.is_some());
            Vec::from_iter((has_draft || !row.nickname().is_empty() || !row.extra().is_empty()).then_some(*user))
        }
        (_, Row::Ban(row)) => Vec::from_iter(row.reason_author()),
        (Key::User(user), Row::User(row)) if row.person.is_some() => {
            let requests = row.person().contacts.iter().filter(|(_, peer)| peer.friendship == Friendship::Invited);
            requests.filter(|(_, peer)| !peer.greeting.is_empty()).map(|(peer, _)| *peer).chain([*user]).collect()
        }
        (Key::ExternalId(user), Row::ExternalId(row)) if !row.id.is_empty() => vec![*user],
        (_, Row::Reactors(row)) => row.reactors.iter().filter(|one| one.reactions != 0).map(|one| one.user).collect(),
        (_, Row::PushTokens(row)) => row.0.iter().map(|token| token.user).collect(),
        (_, Row::Media(row)) if !row.about.name.is_empty() => vec![row.owner],
        (_, Row::OutboxPage(effects)) => effects.iter().filter_map(greeting_author).collect(),
        (_, Row::Reports(ReportRow::Report(report))) => report.authors(),
        _ => Vec::new(),
    }
}
