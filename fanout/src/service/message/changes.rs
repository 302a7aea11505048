//! Edits and reactions, and queries for a message's versions and reactions.

use bytes::Bytes;
use logstore::id::{BodyHash, ClientMsgId, ConversationId, SeqId, TimeMs, UserId};
use logstore::{BodyPlace, RecordKind};
use prost::Message;
use sequencer::state::{Changed, ChangesRow, EditBody, Reactor, ReactorsRow, SYSTEM_USER, StateView};
use sequencer::{Command, Edit, MessageName, Outcome, React, Record, Refusal, Send};
use skein_model::{CallInfo, FIXED_LIMITS};
use unicode_normalization::UnicodeNormalization;

use crate::extras::media_of;
use crate::read::changes::edits_seen_by;
use crate::read::quotes::fill_quotes;
use crate::read::streams::{is_placeholder, name_of};
use crate::read::visibility::VisibleRecords;
use crate::service::account::unexpected_outcome_error;
use crate::service::name::normalize_reaction;
use crate::service::text_check::TextField;
use crate::service::{
    Messages, Outgoing, check_message, check_request_id, is_uuid_v7, no_such_conversation, parse_conversation_id,
};
use crate::{Code, Extras, Quote, RequestError, ThreadedExtras, extras};

/// One page of a message's edit history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionsPage {
    /// The versions of the message, oldest first, starting with the original. Each has the seq_id and time of the
    /// record that stores that version.
    pub versions: Vec<Record>,
    /// The start of the next page, or `None` if this is the last.
    pub next_from: Option<SeqId>,
}

/// A page of the users who reacted to a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReactorsPage {
    /// Each user who reacted, listed once with all their reactions.
    pub reactors: Vec<(UserId, Vec<String>)>,
    /// The next page's cursor, or `None` if this is the last page.
    pub next_after: Option<UserId>,
}

/// Target size in bytes of one page of a message's edit history. Pages of conversation history have the same target.
const VERSIONS_PAGE_BYTES: usize = 256 << 10;
/// Default and maximum number of users per page of reactions.
const REACTING_USERS_PER_PAGE_MAX: usize = FIXED_LIMITS.page_reactors;

impl Messages {
    /// Replaces the content of one of the user's own messages. Returns the seq_id of the edit record. The message keeps
    /// its application-defined data unless the new extras have some, so that a client that does not know the data
    /// cannot lose it.
    pub async fn edit(
        &self,
        user: UserId,
        message: (ConversationId, SeqId),
        request: ClientMsgId,
        new: (Bytes, Bytes),
    ) -> Result<SeqId, RequestError> {
        self.edit_with(user, message, request, new, true).await
    }

    /// Like `edit`. Without `keeps_extra`, the message's application-defined data is replaced even by none.
    #[doc(hidden)]
    pub async fn edit_with(
        &self,
        user: UserId,
        (conversation, seq): (ConversationId, SeqId),
        request: ClientMsgId,
        new: (Bytes, Bytes),
        keeps_extra: bool,
    ) -> Result<SeqId, RequestError> {
        let name = MessageName { conversation, sender: user, id: request };
        let (message, until) = match self.read_editable_message_and_deadline(user, conversation, seq).await {
            Ok(message) => message,
            Err(fault) => {
                let asked = async |first| self.hash_of_retried_edit((name, first), seq, new, keeps_extra).await;
                return self.core.original_seq_id_if_retry(name, RecordKind::EDIT, asked, fault).await;
            }
        };
        let as_sent = self.new_version(&message, name, new, keeps_extra).await?;
        super::envelope::check_edit(as_sent.kind, &as_sent.body)?;
        if let Some(fault) = check_message(&self.core.limits, user, &as_sent) {
            return Err(fault);
        }
        check_edit_adds_no_media(&message, &as_sent)?;
        self.sender.check_not_watching_bot(user, conversation).await?;
        self.sender.check_rate(conversation).await?;
        let mut checked = self.core.check_not_plaintext(&as_sent).await;
        if checked.is_ok() {
            let body = self.core.reply_to_store(as_sent.kind, &as_sent.body).unwrap_or_else(|| as_sent.body.clone());
            checked = self.sender.check_edit(user, seq, &Outgoing { body, ..as_sent }).await;
        }
        let Outgoing { kind, body: content, .. } = as_sent;
        self.store_edit(
            checked,
            Edit { conversation, actor: user, request, checked_upto: 0, until, seq, kind, content },
        )
        .await
    }

    /// Proposes an edit without the sender and text of its quote.
    async fn store_edit(&self, checked: Result<(), RequestError>, as_sent: Edit) -> Result<SeqId, RequestError> {
        let (conversation, command) = (as_sent.conversation, |edit: Edit| Command::Edit(Box::new(edit)));
        let Some(content) = self.core.reply_to_store(as_sent.kind, &as_sent.content) else {
            return self.change_if(checked, conversation, command(as_sent)).await;
        };
        match self.change_if(checked, conversation, command(Edit { content, ..as_sent })).await {
            // The first attempt may have been stored as it was sent, before the cluster was upgraded.
            Err(fault) if fault.code == Code::IdempotencyConflict => {
                self.core.original_seq_id_of_command(conversation, &command(as_sent), fault).await
            }
            stored => stored,
        }
    }

    /// Builds the version of a message that an edit asks for.
    async fn new_version(
        &self,
        original: &Record,
        edit: MessageName,
        (mut said, content): (Bytes, Bytes),
        keeps_extra: bool,
    ) -> Result<Outgoing, RequestError> {
        if keeps_extra && Extras::decode(&said[..]).is_ok_and(|new| new.extra.is_empty()) {
            let kept = Extras { extra: self.extra_to_keep(original, edit).await?, ..Extras::default() };
            // Concatenating two protobuf encodings merges them.
            said = [&said[..], &kept.encode_to_vec()].concat().into();
        }
        said = in_thread_of(original, said)?;
        let plain = original.head.kind.plain();
        let (kind, body) = match said.is_empty() {
            true => (plain, content),
            false => (plain.with_extras(), extras::join(&said, &content)),
        };
        Ok(Outgoing { conversation: edit.conversation, client_msg_id: edit.id, kind, body, epoch: 0, n: 0 })
    }

    /// The hash that the record `first` has if this edit repeats it. `None` if that cannot be known, because the hash
    /// may cover application-defined data or a thread that was removed with the message.
    async fn hash_of_retried_edit(
        &self,
        (edit, first): (MessageName, SeqId),
        seq: SeqId,
        new: (Bytes, Bytes),
        keeps_extra: bool,
    ) -> Result<Option<BodyHash>, RequestError> {
        let (conversation, shard) = (edit.conversation, self.core.shard_of(edit.conversation));
        let edits_unless_trimmed = |state: &StateView<'_>| {
            let edits = stored_edits_and_reactions(state, conversation, seq).map(|changed| changed.edits.clone());
            (state.conversation(conversation)?.floor().before <= seq).then(|| edits.unwrap_or_default())
        };
        let Some(edits) = shard.look(edits_unless_trimmed).await? else { return Ok(None) };
        if !edits.contains(&first) {
            return Err(Refusal::IdempotencyConflict.into());
        }
        let Some(original) = shard.history(conversation, seq, seq, 1, usize::MAX).await?.pop() else { return Ok(None) };
        let may_have_kept_extras = original.head.kind.has_extras() || (keeps_extra && edits[0] != first);
        if may_have_kept_extras && original.head.body == BodyPlace::Removed {
            return Ok(None);
        }
        let Outgoing { kind, body, .. } = self.new_version(&original, edit, new, keeps_extra).await?;
        let body = self.core.reply_to_store(kind, &body).unwrap_or(body);
        Ok(Some(Send::hash_of(RecordKind::EDIT, &EditBody { seq, kind, content: &body }.encode())))
    }

    /// Adds or removes a reaction. Returns the seq_id of the resulting record, or 0 if nothing changed or the group is
    /// large enough for reactions to be batched.
    pub async fn react(
        &self,
        user: UserId,
        (conversation, seq): (ConversationId, SeqId),
        request: ClientMsgId,
        text: &str,
        is_added: bool,
    ) -> Result<SeqId, RequestError> {
        let text = normalize_reaction(text, &self.core.limits)?;
        check_request_id(request)?;
        let mut checked = self.read_visible_message(user, conversation, seq).await.map(drop);
        if checked.is_ok() {
            self.sender.check_rate(conversation).await?;
        }
        if checked.is_ok() && is_added {
            let texts = [(TextField::MessageReaction, text.as_bytes())];
            checked = self.core.check_texts(user, Some(conversation), &texts).await;
        }
        let react = React { conversation, actor: user, request, checked_upto: 0, seq, text, is_added };
        let told = self.change_if(checked, conversation, Command::React(Box::new(react))).await?;
        // No read barrier is needed, because a read through a shard's handle includes the commands executed through it.
        let shard = self.core.shard_of(conversation);
        if told == SeqId(0) && shard.look(|state| has_unpublished_reactions(state, conversation, seq)).await? {
            self.reaction_batcher.publish((conversation, seq), user).await?;
        }
        Ok(told)
    }

    /// Lists a message's versions, starting at record `from` (0 for the original). The system user, as whom
    /// moderators read, sees every version.
    pub async fn versions(
        &self,
        user: UserId,
        (conversation, seq): (ConversationId, SeqId),
        from: SeqId,
    ) -> Result<VersionsPage, RequestError> {
        let message = self.read_original_message(user, conversation, seq).await?;
        let shard = self.core.shard_of(conversation);
        let now = shard.now();
        let edits = shard.look(|state| visible_edit_seq_ids(state, (conversation, seq), user, now)).await?;
        let (mut versions, mut bytes) = (Vec::new(), 0);
        for place in std::iter::once(seq).chain(edits).filter(|place| *place >= from) {
            if bytes > VERSIONS_PAGE_BYTES {
                return Ok(VersionsPage { versions, next_from: Some(place) });
            }
            let mut version = if place == seq {
                Some(message.clone())
            } else {
                self.read_edited_version(conversation, place).await?
            };
            fill_quotes(&shard, user, version.as_mut_slice()).await?;
            bytes += version.as_ref().map_or(0, |version| version.body.len());
            versions.extend(version);
        }
        Ok(VersionsPage { versions, next_from: None })
    }

    /// Lists the users who reacted to a message, with their reactions. A non-empty `text` selects only users with that
    /// reaction.
    pub async fn reactors(
        &self,
        user: UserId,
        (conversation, seq): (ConversationId, SeqId),
        text: &str,
        after: UserId,
        limit: usize,
    ) -> Result<ReactorsPage, RequestError> {
        self.read_visible_message(user, conversation, seq).await?;
        let limit = if limit == 0 { REACTING_USERS_PER_PAGE_MAX } else { limit.min(REACTING_USERS_PER_PAGE_MAX) };
        let text: String = text.nfc().collect();
        let looked = self.core.shard_of(conversation).look(|state| {
            state
                .member(conversation, user)
                .filter(|member| member.is_active())
                .map(|_| page_of_reacting_users(state, (conversation, seq), &text, after, limit))
        });
        looked.await?.ok_or_else(crate::service::not_member_error)
    }

    /// The application-defined data of a message's newest version. For a retried `edit`, it is that of the version
    /// which the first attempt stored, so that the retry has the same body whatever later edits have changed.
    async fn extra_to_keep(&self, original: &Record, edit: MessageName) -> Result<String, RequestError> {
        let (conversation, seq) = (original.head.conversation, original.head.seq);
        let shard = self.core.shard_of(conversation);
        let now = shard.now();
        let edits = shard.look(|state| visible_edit_seq_ids(state, (conversation, seq), edit.sender, now)).await?;
        let extra_of = |version: &Record| Extras::of(version.head.kind, &version.body).extra;
        let Some(&newest) = edits.last() else { return Ok(extra_of(original)) };
        let first_attempt = if is_uuid_v7(edit.id) { shard.place_of(edit).await? } else { None };
        let version = self.read_edited_version(conversation, first_attempt.unwrap_or(newest)).await?;
        Ok(version.as_ref().map(extra_of).unwrap_or_default())
    }

    /// Returns a message that the user may edit, and the deadline for editing it.
    async fn read_editable_message_and_deadline(
        &self,
        user: UserId,
        conversation: ConversationId,
        seq: SeqId,
    ) -> Result<(Record, TimeMs), RequestError> {
        let message = self.read_visible_message(user, conversation, seq).await?;
        let until = self.edit_deadline(user, &message).await?;
        let is_open = |state: &StateView<'_>| {
            state.open_streams().contains(name_of(&message))
                && visible_edit_seq_ids(state, (conversation, seq), user, state.time()).is_empty()
        };
        if is_placeholder(&message) && self.core.shard_of(conversation).look(is_open).await? {
            return Err(RequestError::new(Code::NotAllowed, "a streamed message cannot be edited until it has ended"));
        }
        Ok((message, until))
    }

    /// Reads a message that is visible to a watcher or to a current or former member, in its original form. The system user is no
    /// member: it may read a message, but not act on it as one.
    pub(in crate::service) async fn read_visible_message(
        &self,
        user: UserId,
        conversation: ConversationId,
        seq: SeqId,
    ) -> Result<Record, RequestError> {
        if user == SYSTEM_USER {
            return Err(no_such_conversation());
        }
        self.read_original_message(user, conversation, seq).await
    }

    /// Reads a message that is visible to a member or to the system user, in its original form.
    pub(in crate::service) async fn read_original_message(
        &self,
        user: UserId,
        conversation: ConversationId,
        seq: SeqId,
    ) -> Result<Record, RequestError> {
        parse_conversation_id(conversation)?;
        let shard = self.core.shard_of(conversation);
        let now = shard.now();
        let sees = |state: &StateView<'_>| {
            let (row, viewer) = (state.conversation(conversation)?, state.viewer(conversation, user, now)?);
            Some(VisibleRecords::of(&viewer, row.last_seq).from(row.floor().before).holds(seq))
        };
        let no_such = || no_such_message(seq);
        if !shard.read_linearizable(sees).await?.ok_or_else(no_such_conversation)? {
            return Err(no_such());
        }
        self.core.check_reader_is_no_watching_bot(user, conversation).await?;
        as_message(shard.history(conversation, seq, seq, 1, usize::MAX).await?.pop().ok_or_else(no_such)?)
    }

    /// The deadline for editing a message, by the timestamps of the shard's log. 0 means no deadline.
    async fn edit_deadline(&self, user: UserId, message: &Record) -> Result<TimeMs, RequestError> {
        if message.head.sender != user {
            return Err(RequestError::new(Code::NotAllowed, "only the sender can edit a message"));
        }
        if message.head.kind.plain() == RecordKind::MERGED {
            return Err(RequestError::new(Code::NotAllowed, "a merged forward cannot be edited"));
        }
        if CallInfo::of(message.head.kind, &message.body).is_some() {
            return Err(RequestError::new(Code::NotAllowed, "a call cannot be edited"));
        }
        let within = self.core.limits.edit_seconds;
        // An edit expires at the same time as the message that it changes.
        let end = message.head.expires;
        if within == 0 {
            return Ok(end);
        }
        let until = TimeMs(message.head.time.0.saturating_add(within.saturating_mul(1000)));
        let now = self.core.shard_of(message.head.conversation).look(|state| state.time()).await?;
        if now > until {
            return Err(RequestError::new(
                Code::NotAllowed,
                format!("a message can be edited only within {within} seconds of sending"),
            ));
        }
        Ok(if end == TimeMs(0) { until } else { until.min(end) })
    }

    /// Proposes a change that has passed its checks. One that has failed them succeeds only as a retry.
    pub(in crate::service) async fn change_if(
        &self,
        checked: Result<(), RequestError>,
        conversation: ConversationId,
        change: Command,
    ) -> Result<SeqId, RequestError> {
        match checked {
            Ok(()) => self.change(conversation, change).await,
            Err(fault) => self.core.original_seq_id_of_command(conversation, &change, fault).await,
        }
    }

    pub(in crate::service) async fn change(
        &self,
        conversation: ConversationId,
        change: Command,
    ) -> Result<SeqId, RequestError> {
        match self.core.execute(self.core.shard_of(conversation), change).await? {
            Outcome::Sent(stored) => Ok(stored.seq),
            Outcome::Done => Ok(SeqId(0)),
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// Reads the message version created by an edit record. Returns `None` if its content has been removed.
    async fn read_edited_version(
        &self,
        conversation: ConversationId,
        edit: SeqId,
    ) -> Result<Option<Record>, RequestError> {
        let found = self.core.shard_of(conversation).history(conversation, edit, edit, 1, usize::MAX).await?.pop();
        Ok(found.and_then(|Record { mut head, body }| {
            let edit = EditBody::decode(&body)?;
            head.kind = edit.kind;
            Some(Record { head, body: body.slice_ref(edit.content) })
        }))
    }
}

/// Checks that a record is a user message and has not been removed.
pub(in crate::service) fn as_message(record: Record) -> Result<Record, RequestError> {
    match record.head {
        head if !head.kind.is_message() => Err(RequestError::new(Code::NotAllowed, "that record is not a message")),
        head if head.body == BodyPlace::Removed => Err(no_such_message(head.seq)),
        _ => Ok(record),
    }
}

pub(in crate::service) fn no_such_message(seq: SeqId) -> RequestError {
    RequestError::new(Code::BadRange, format!("there is no message {seq}"))
}

/// Adds a reply's thread, and a quote of its root, to the encoded extras of its new version if they lack them. An edit
/// cannot move a message into or out of a thread.
fn in_thread_of(original: &Record, extras: Bytes) -> Result<Bytes, RequestError> {
    let (old, new) = (ThreadedExtras::of(original.head.kind, &original.body), ThreadedExtras::decode(&extras[..]));
    let Ok(new) = new else { return Ok(extras) };
    if ![SeqId(0), old.thread].contains(&new.thread) {
        return Err(RequestError::new(Code::BadField, "thread: an edit cannot change the thread of a message"));
    }
    if old.thread == SeqId(0) {
        return Ok(extras);
    }
    let reply_to = new.extras.reply_to.is_none().then(|| Quote::of(old.thread));
    let thread = if new.thread == SeqId(0) { old.thread } else { SeqId(0) };
    let added = ThreadedExtras::new(Extras { reply_to, ..Extras::default() }, thread);
    Ok([&extras[..], &added.encode_to_vec()].concat().into())
}

/// An edit may keep or drop its message's media, but cannot add any, because media references are recorded only when a
/// message is sent.
fn check_edit_adds_no_media(message: &Record, edit: &Outgoing) -> Result<(), RequestError> {
    let sent = media_of(message.head.kind, &message.body);
    if media_of(edit.kind, &edit.body).iter().all(|media| sent.contains(media)) {
        return Ok(());
    }
    Err(RequestError::new(Code::NotAllowed, "an edit cannot add attachments: send them in a new message"))
}

/// A message's stored edits and reactions.
fn stored_edits_and_reactions<'a>(
    state: &StateView<'a>,
    conversation: ConversationId,
    seq: SeqId,
) -> Option<&'a Changed> {
    state.changes(conversation, ChangesRow::page_of(seq))?.get(seq)
}

fn has_unpublished_reactions(state: &StateView<'_>, conversation: ConversationId, seq: SeqId) -> bool {
    stored_edits_and_reactions(state, conversation, seq).is_some_and(|changed| changed.is_untold)
}

/// The seq_ids of a message's edits that are visible to the user.
fn visible_edit_seq_ids(
    state: &StateView<'_>,
    (conversation, seq): (ConversationId, SeqId),
    user: UserId,
    now: TimeMs,
) -> Vec<SeqId> {
    let (Some(changed), Some(viewer)) =
        (stored_edits_and_reactions(state, conversation, seq), state.viewer(conversation, user, now))
    else {
        return Vec::new();
    };
    edits_seen_by(&viewer, changed)
}

/// A page of the users who reacted to a message, with ids above `after`.
fn page_of_reacting_users(
    state: &StateView<'_>,
    (conversation, seq): (ConversationId, SeqId),
    text: &str,
    after: UserId,
    limit: usize,
) -> ReactorsPage {
    let changed =
        stored_edits_and_reactions(state, conversation, seq).filter(|changed| changed.counts().next().is_some());
    let Some(changed) = changed else { return ReactorsPage::default() };
    let slots = if text.is_empty() { u32::MAX } else { changed.slots_of(text) };
    let is_asked_for = |reactor: &&Reactor| reactor.user > after && reactor.reactions & slots != 0;
    let parts = (0..ReactorsRow::PARTS).filter_map(|part| state.reactors(conversation, seq, part));
    let mut found: Vec<&Reactor> = parts.flat_map(|row| &row.reactors).filter(is_asked_for).collect();
    found.sort_unstable_by_key(|reactor| reactor.user);
    let next_after = (found.len() > limit).then(|| found[limit - 1].user);
    found.truncate(limit);
    let texts = |reactor: &Reactor| {
        let places = changed.reactions.iter().enumerate().filter(|(place, _)| reactor.has(*place));
        places.map(|(_, reaction)| reaction.text.clone()).collect()
    };
    ReactorsPage { reactors: found.into_iter().map(|reactor| (reactor.user, texts(reactor))).collect(), next_after }
}
