//! Reads a room for its watchers.
//!
//! Invariants:
//!
//! - The result is the same for every watcher of one audience, so a gateway can share it among its viewers.
//! - Nothing is written, and nothing is remembered. A watch can therefore go on at any node.
//! - Only reactions, plain changes of members, and the messages of those who are not admins are ever skipped.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use sequencer::Record;
use sequencer::state::{Audience, MemberRow, MembershipBody, OpenPeriod, Role, SYSTEM_USER, StateView};
use skein_model::{FIXED_LIMITS, GroupSet, RoomSet};

use super::bots::bot_is_no_member;
use super::{HistoryPage, HistoryQuery, Messages, PAGE_BYTES, history, page_record_limit};
use crate::service::group::check_not_banned;
use crate::service::{no_such_conversation, parse_conversation_id};
use crate::{Code, RequestError};

/// How long a gateway can still read the last records of a watch, after the room has closed or the user was banned.
const LAST_RECORDS_READABLE_MS: u64 = 60_000;
/// Maximum number of records that one request reads.
const READ_RECORDS_MAX: u64 = FIXED_LIMITS.watch_resume_records as u64;
/// Maximum number of records in one page that must not be skipped.
const ESSENTIAL_RECORDS_MAX: usize = 500;
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// A request for a room's next records.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct WatchQuery {
    pub conversation: ConversationId,
    /// The user who asks, or `None` for a guest.
    pub watcher: Option<UserId>,
    /// The last record that the watcher has had, or 0.
    pub after: SeqId,
    /// Maximum number of records that could be skipped. 0 selects the default.
    pub limit: usize,
    /// Whether a gateway asks for its viewers. It may get only a part of what is new, but never starts again.
    pub is_following: bool,
}

/// A room's next records.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct WatchedPage {
    /// Its records are in ascending order.
    pub page: HistoryPage,
    /// The newest record that the page has or skips.
    pub upto: SeqId,
    pub skipped: u64,
    /// The records of the page that must not be skipped later either.
    pub essential: Vec<SeqId>,
    pub senders: Vec<RoomSender>,
    /// Whether the page has the newest records, instead of those after the query's position.
    pub is_restart: bool,
    /// The record that opened the room to this audience.
    pub opened: SeqId,
    /// The settings that a watcher's app needs.
    pub settings: (GroupSet, RoomSet),
}

/// How a sender is shown to watchers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct RoomSender {
    pub user: UserId,
    pub name: String,
    pub nickname: String,
    pub is_admin: bool,
    pub is_bot: bool,
}

/// Keeps the essential records, and the newest of the others.
#[derive(Default)]
struct Selection {
    essential: Vec<Record>,
    essential_bytes: usize,
    others: VecDeque<Record>,
    other_bytes: usize,
    skipped: u64,
}

impl Messages {
    /// Returns the records of a room that follow `query.after`, or else its newest ones.
    #[doc(hidden)]
    pub async fn watch(&self, query: WatchQuery) -> Result<WatchedPage, RequestError> {
        parse_conversation_id(query.conversation)?;
        let shard = self.core.shard_of(query.conversation);
        let now = shard.now();
        let (mut watched, banned_at) = shard.read_linearizable(|state| empty_page(state, &query, now)).await??;
        let (after, head) = (query.after, watched.page.head);
        let can_go_on = (watched.opened..=head).contains(&after);
        if query.is_following && !can_go_on {
            return Err(no_such_conversation());
        }
        if can_go_on && (query.is_following || head.0 - after.0 <= READ_RECORDS_MAX) {
            self.read_onwards(&query, banned_at, &mut watched).await?;
        }
        if banned_at.is_some() && watched.upto == after {
            return Err(RequestError::new(Code::Banned, "you are banned from this group"));
        }
        if !query.is_following && (!can_go_on || watched.upto < head) {
            self.read_newest(&query, &mut watched).await?;
        }
        watched.senders = self.senders_of(&query, &watched.page.records).await?;
        Ok(watched)
    }

    /// Like `watch`, for a watcher who is known to be a bot.
    #[doc(hidden)]
    pub async fn watch_as_bot(&self, bot: UserId, query: WatchQuery) -> Result<WatchedPage, RequestError> {
        let watched = self.watch(query).await?;
        let is_member = |state: &StateView<'_>| state.member(query.conversation, bot).is_some_and(MemberRow::is_active);
        let is_member = self.core.shard_of(query.conversation).look(is_member).await?;
        is_member.then_some(watched).ok_or_else(bot_is_no_member)
    }

    async fn read_newest(&self, query: &WatchQuery, watched: &mut WatchedPage) -> Result<(), RequestError> {
        let (conversation, head, limit) = (query.conversation, watched.page.head, query.limit);
        let newest = HistoryQuery { conversation, from: head, to: SeqId(0), limit, newest_first: true };
        let page = self.read_for_audience(query, newest, watched.opened).await?;
        watched.page = HistoryPage { head, ..page };
        watched.page.records.reverse();
        (watched.upto, watched.skipped, watched.essential, watched.is_restart) = (head, 0, Vec::new(), true);
        Ok(())
    }

    /// Reads no record that was written after `banned_at`.
    async fn read_onwards(
        &self,
        query: &WatchQuery,
        banned_at: Option<TimeMs>,
        watched: &mut WatchedPage,
    ) -> Result<(), RequestError> {
        let (conversation, limit) = (query.conversation, page_record_limit(&self.core.limits, query.limit));
        let mut last = watched.page.head.min(SeqId(query.after.0 + READ_RECORDS_MAX));
        let mut selection = Selection::default();
        while watched.upto < last && !selection.is_full() {
            let (from, limit_of_read) = (watched.upto.next(), (last.0 - watched.upto.0) as usize);
            let next = HistoryQuery { conversation, from, to: SeqId(0), limit: limit_of_read, newest_first: false };
            let page = self.read_for_audience(query, next, watched.opened).await?;
            let admins = self.admins_among(conversation, &page.records).await?;
            let mut next_from = page.next_from.unwrap_or(last.next());
            for record in page.records {
                if banned_at.is_some_and(|ban| record.head.time > ban) {
                    last = last.min(SeqId(record.head.seq.0 - 1));
                }
                if record.head.seq > last || selection.is_full() {
                    next_from = record.head.seq;
                    break;
                }
                selection.add(is_essential(&record, &admins), record, limit);
            }
            watched.upto = SeqId(next_from.0 - 1).min(last);
            watched.page.changes.extend(page.changes);
            watched.page.threads.extend(page.threads);
        }
        watched.skipped = selection.skipped;
        watched.essential = selection.essential.iter().map(|record| record.head.seq).collect();
        watched.page.records = selection.essential.into_iter().chain(selection.others).collect();
        watched.page.records.sort_by_key(|record| record.head.seq);
        Ok(())
    }

    /// Reads from the period that the record `opened` began. Asks for a retry if the room is opened again meanwhile.
    async fn read_for_audience(
        &self,
        query: &WatchQuery,
        range: HistoryQuery,
        opened: SeqId,
    ) -> Result<HistoryPage, RequestError> {
        let shard = self.core.shard_of(query.conversation);
        let find_reader =
            |state: &StateView<'_>| state.conversation(query.conversation)?.room()?.reader(query.audience(), opened);
        let reader = shard.look(find_reader).await?.ok_or_else(no_such_conversation)?;
        let page = history(&self.core, reader, range).await?;
        if shard.look(find_reader).await? != Some(reader) {
            return Err(RequestError::later(Code::Busy, "the room has just been opened again", RETRY_AFTER));
        }
        Ok(page)
    }

    async fn admins_among(&self, group: ConversationId, records: &[Record]) -> Result<Vec<UserId>, RequestError> {
        let senders = senders_in(records);
        let admins = |state: &StateView<'_>| {
            senders.iter().copied().filter(|sender| is_admin(state, group, *sender)).collect::<Vec<_>>()
        };
        Ok(self.core.shard_of(group).look(admins).await?)
    }

    async fn senders_of(&self, query: &WatchQuery, records: &[Record]) -> Result<Vec<RoomSender>, RequestError> {
        if records.is_empty() {
            return Ok(Vec::new());
        }
        let by_profile = |state: &StateView<'_>, user: UserId| {
            let row = state.user(user).filter(|row| row.is_there())?;
            let (name, person) = (row.name.clone(), row.person());
            let (nickname, is_bot) = (person.profile.nickname.clone(), person.bots.bot().is_some());
            Some(RoomSender { user, name, nickname, is_admin: false, is_bot })
        };
        // One unreachable shard must not stop every room, so the records then go without names.
        let (group, users) = (query.conversation, senders_in(records));
        let senders = self.core.map_users_on_home_shards(&users, by_profile).await.unwrap_or_default();
        let in_group = |state: &StateView<'_>, sender: &RoomSender| {
            let room = state.conversation(group).and_then(|row| row.room());
            let is_open = room.is_some_and(|room| room.open_since(query.audience()).is_some());
            let own =
                state.member(group, sender.user).filter(|row| is_open && row.is_active()).map(|row| row.nickname());
            let nickname = own.filter(|own| !own.is_empty()).unwrap_or(&sender.nickname).to_owned();
            RoomSender { nickname, is_admin: is_admin(state, group, sender.user), ..sender.clone() }
        };
        let all = |state: &StateView<'_>| senders.iter().map(|sender| in_group(state, sender)).collect::<Vec<_>>();
        Ok(self.core.shard_of(group).look(all).await?)
    }
}

impl WatchQuery {
    fn audience(&self) -> Audience {
        if self.watcher.is_some() { Audience::Users } else { Audience::Guests }
    }
}

impl Selection {
    fn add(&mut self, is_essential: bool, record: Record, others_max: usize) {
        if is_essential {
            self.essential_bytes += record.body.len();
            return self.essential.push(record);
        }
        self.other_bytes += record.body.len();
        self.others.push_back(record);
        while self.others.len() > others_max || (self.other_bytes > PAGE_BYTES && self.others.len() > 1) {
            self.other_bytes -= self.others.pop_front().map_or(0, |oldest| oldest.body.len());
            self.skipped += 1;
        }
    }

    fn is_full(&self) -> bool {
        self.essential.len() >= ESSENTIAL_RECORDS_MAX || self.essential_bytes >= PAGE_BYTES
    }
}

/// Checks that the room is open to the watcher, and returns a page without records. Also returns the time of a ban up
/// to which a gateway may still read.
fn empty_page(
    state: &StateView<'_>,
    query: &WatchQuery,
    now: TimeMs,
) -> Result<(WatchedPage, Option<TimeMs>), RequestError> {
    let row = state.conversation(query.conversation).ok_or_else(no_such_conversation)?;
    let (room, settings) = row.room().zip(row.settings.as_ref()).ok_or_else(no_such_conversation)?;
    let is_unfinished = |earlier: &OpenPeriod| earlier.closed.is_some_and(|(last, _)| query.after < last);
    let earlier = room.earlier_period(query.audience()).filter(|earlier| query.is_following && is_unfinished(earlier));
    let period = earlier.or(room.period(query.audience())).ok_or_else(no_such_conversation)?;
    let head = match period.closed {
        None => row.last_seq,
        Some((last, at)) if query.is_following && query.after < last && now.0 < at.0 + LAST_RECORDS_READABLE_MS => last,
        Some(_) => return Err(no_such_conversation()),
    };
    let banned_at = query.watcher.and_then(|user| Some(state.ban(query.conversation, user, now)?.since));
    let banned_at = banned_at.filter(|at| query.is_following && now.0 < at.0 + LAST_RECORDS_READABLE_MS);
    if let (Some(user), None) = (query.watcher, banned_at) {
        check_not_banned(state, user, query.conversation, &[user], now)?;
    }
    let is_shown = !query.is_following;
    let set = GroupSet {
        name: row.group.as_ref().filter(|_| is_shown).map(|group| group.name.clone()),
        description: is_shown.then(|| settings.description.clone()),
        admins_post: Some(settings.admins_post),
        slow_seconds: Some(settings.slow_seconds),
        ..GroupSet::default()
    };
    let (records, changes, threads) = Default::default();
    let page = WatchedPage {
        page: HistoryPage { records, head, next_from: None, changes, threads },
        upto: query.after,
        skipped: 0,
        essential: Vec::new(),
        senders: Vec::new(),
        is_restart: false,
        opened: period.first,
        settings: (set, room.settings()),
    };
    Ok((page, banned_at))
}

fn is_essential(Record { head, body }: &Record, admins: &[UserId]) -> bool {
    match head.kind {
        RecordKind::REACTED => false,
        RecordKind::MEMBERSHIP => MembershipBody::decode(body).is_some_and(|change| change.bans.is_some()),
        kind if kind.is_countable() => head.sender == SYSTEM_USER || admins.binary_search(&head.sender).is_ok(),
        _ => true,
    }
}

fn is_admin(state: &StateView<'_>, group: ConversationId, user: UserId) -> bool {
    state.member(group, user).is_some_and(|row| row.is_active() && row.role != Role::Member)
}

/// The senders of some records, in ascending order.
fn senders_in(records: &[Record]) -> Vec<UserId> {
    Vec::from_iter(BTreeSet::from_iter(records.iter().map(|record| record.head.sender)))
}
