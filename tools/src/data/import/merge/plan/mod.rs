//! Decides what becomes of each pending event of a conversation. It sends nothing.
//!
//! Invariants:
//!
//! - An event is found present, or is left out, only by what the cluster is known to hold, never by a planned record.
//! - A record that refers to a planned one states its own seq_id, so it is refused if a member writes in between. The
//!   first record of a plan never does, so a busy conversation still makes progress.

use anyhow::Result;
use bytes::Bytes;
use fanout::extras::{self, Extras, Quote};
use fanout::service::Imports;
use gateway::client::IMPORT_BYTES_MAX;
use hashbrown::{HashMap, HashSet};
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationName, SeqId, TimeMs, UserId};
use prost::Message as _;
use sequencer::{Level, PlainContent, PlainRecord, PlainStep};
use skein_model::ThreadedExtras;

use super::facts::DELETED;
use super::model::{Action, Attachment, Message, MessageKey, ReadUpto, Shape};
use super::scratch::{Account, Scratch, Stored};
use super::timeline::{NO_SUCH_MESSAGE, Pending, Timeline};

mod changes;

/// Maximum size of a message's body, so that its step fits in a request.
const BODY_BYTES_MAX: usize = IMPORT_BYTES_MAX - 128;
const TRIMMED: &str = "it is not newer than the records that have been trimmed from the conversation";
const THREAD: &str = "the thread of a reply";

/// The next steps for a conversation.
#[derive(Default)]
pub struct Plan {
    pub steps: Vec<PlainStep>,
    /// The verdicts on the first pending events. The other events wait for the next plan.
    pub verdicts: Vec<Verdict>,
}

/// A part of an event that is left out, and the reason.
pub type Omission = (&'static str, &'static str);

pub enum Verdict {
    /// The step at this position adds the event.
    Add {
        step: usize,
        without: Option<Omission>,
    },
    /// The step at this position changes what an earlier run has imported.
    Change {
        step: usize,
        what: &'static str,
    },
    /// The step at this position adds a member whom the event needs. The event waits for the next plan.
    Prepare {
        step: usize,
    },
    Present,
    /// The event was imported before, and has changed since in a way that is not applied.
    Outdated(Omission),
    LeaveOut(&'static str),
    /// The message is new, but its files must be uploaded before the plan is made again.
    Upload,
    /// The event depends on the result of a planned step.
    Wait,
}

/// Plans the pending events of a conversation that exists or is a group. Returns `None` if nobody can own the group.
pub fn plan(timeline: &Timeline, scratch: &Scratch, level: Level, now: TimeMs) -> Result<Option<Plan>> {
    let state = &timeline.state;
    let mut planner = Planner {
        timeline,
        scratch,
        level,
        plan: Plan::default(),
        last: (
            state.last_key,
            SeqId(state.last_seq),
            if state.last_seq > 0 { TimeMs(state.last_time_ms) } else { now },
        ),
        planned: HashMap::new(),
        moved: HashSet::new(),
        is_past_trimmed: timeline.is_past_trimmed,
    };
    if !state.exists && !planner.create_group()? {
        return Ok(None);
    }
    for pending in &timeline.events {
        match planner.judge(pending)? {
            Verdict::Wait => break,
            verdict @ Verdict::Prepare { .. } => {
                planner.plan.verdicts.push(verdict);
                break;
            }
            verdict => planner.plan.verdicts.push(verdict),
        }
    }
    Ok(Some(planner.plan))
}

struct Planner<'a> {
    timeline: &'a Timeline,
    scratch: &'a Scratch,
    level: Level,
    plan: Plan,
    /// The key, seq_id and time of the newest record, which may be a planned one.
    last: (u64, SeqId, TimeMs),
    /// The planned messages and reactions, by key.
    planned: HashMap<u64, Target>,
    /// The users who join or leave in this plan.
    moved: HashSet<UserId>,
    is_past_trimmed: bool,
}

/// A record that a reply or a reaction refers to.
#[derive(Clone, Copy)]
struct Target {
    seq: SeqId,
    /// Whether the plan adds it, so that it is not stored yet.
    is_planned: bool,
    /// The root of a planned reply. The server finds that of a stored one itself.
    planned_root: Option<SeqId>,
    is_removed: bool,
}

/// The records that a message refers to.
struct References {
    quoted: Option<Target>,
    root: Option<Target>,
    /// A reference that cannot be kept.
    without: Option<Omission>,
}

impl Target {
    /// The thread of a reply to this message.
    fn thread(self) -> SeqId {
        self.planned_root.unwrap_or(self.seq)
    }
}

impl<'a> Planner<'a> {
    /// Plans the group's first record. If the owner's account has been deleted, the next member takes their place.
    fn create_group(&mut self) -> Result<bool> {
        let Shape::Group { title, owner, created } = &self.timeline.source.shape else { return Ok(false) };
        let joins = self.timeline.events.iter().filter(|pending| matches!(pending.event.action, Action::Join { .. }));
        for id in [owner].into_iter().chain(joins.map(|pending| &pending.event.user)) {
            if let Account { user, is_there: true, .. } = self.scratch.account(id)? {
                let content = PlainContent::Create { title: title.clone(), users: Vec::new() };
                self.append(self.timeline.key("create", [0, 0], ""), user, Some(*created), None, content);
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn judge(&mut self, pending: &Pending) -> Result<Verdict> {
        let (account, time) = (self.scratch.account(&pending.event.user)?, pending.event.time);
        let pair = match self.timeline.id.name() {
            Some(ConversationName::Direct(low, high)) => Some([low, high]),
            _ => None,
        };
        match &pending.event.action {
            Action::Own { is_stated } if pair.is_none() => self.own(account, *is_stated),
            Action::Rename(title) if pair.is_none() => self.rename(title),
            Action::Archive(is_archived) if pair.is_none() => self.archive(*is_archived),
            Action::Own { .. } | Action::Rename(_) | Action::Archive(_) => Ok(Verdict::Present),
            _ if pair.is_some_and(|pair| !pair.contains(&account.user)) => {
                Ok(Verdict::LeaveOut("the conversation is the 1:1 of two other users"))
            }
            Action::Join { .. } if pair.is_some() => Ok(Verdict::Present),
            Action::Leave if pair.is_some() => Ok(Verdict::LeaveOut("nobody can leave a 1:1 conversation")),
            Action::Join { .. } | Action::Leave if self.moved.contains(&account.user) => Ok(Verdict::Wait),
            Action::Join { is_admin, until } => self.join(account, time, *until, *is_admin),
            Action::Leave => self.leave(account.user, time),
            Action::Message(message) => self.message(account, time, message, &pending.media),
            Action::React { to, reaction } => self.react(account, time, *to, reaction),
            Action::Read(upto) => self.read(account.user, *upto),
        }
    }

    fn message(&mut self, account: Account, time: Option<TimeMs>, message: &Message, media: &[u64]) -> Result<Verdict> {
        let key = self.timeline.message_key(message.key);
        if let Some((upto, time)) = self.timeline.other_keys_upto.zip(time) {
            let like = (account.user, time, Imports::checksum(message.text.as_bytes()));
            self.scratch.add_alias(self.timeline.number, key, upto, like)?;
        }
        if let Some(stored) = self.scratch.record(self.timeline.number, key)? {
            self.is_past_trimmed = true;
            return self.update_message(stored, account.user, time, message);
        }
        if message.is_deleted {
            return Ok(Verdict::Present);
        }
        if let Some(verdict) = self.obstacle(key, account, time) {
            return Ok(verdict);
        }
        if self.may_be_trimmed(time) {
            return Ok(Verdict::LeaveOut(TRIMMED));
        }
        if self.timeline.other_keys_upto.is_some() && time.is_none() {
            return Ok(Verdict::LeaveOut("it has no time to recognize it by, and only some runs have had message ids"));
        }
        if media.len() < message.files.len() {
            return Ok(Verdict::Upload);
        }
        let references = self.references_of(message)?;
        let (kind, body) = message_body(message, media, &references);
        if body.len() > BODY_BYTES_MAX {
            return Ok(Verdict::LeaveOut("the message is too long"));
        }
        let References { quoted, root, without } = references;
        let planned = quoted.into_iter().chain(root).find(|target| target.is_planned);
        self.append(key, account.user, time, planned, PlainContent::Message { kind, body });
        self.remember(key, root.map(Target::thread));
        Ok(Verdict::Add { step: self.plan.steps.len() - 1, without })
    }

    /// Finds the messages that a new one refers to. A cluster without threads gets a quote instead of a root.
    fn references_of(&self, message: &Message) -> Result<References> {
        let find = |key: Option<MessageKey>| key.map_or(Ok(None), |key| self.target(key));
        let (quoted, root) = (find(message.reply_to)?, find(message.thread)?);
        if root.is_some() && self.level < Level::ELEVENTH {
            let without = Some((THREAD, "it needs format level 11, so the reply is a quote"));
            return Ok(References { quoted: quoted.or(root), root: None, without });
        }
        let without = match () {
            () if message.thread.is_some() && root.is_none() => Some((THREAD, "its root has not been imported")),
            () if message.reply_to.is_some() && quoted.is_none() => Some(("the quote of a reply", NO_SUCH_MESSAGE)),
            () => None,
        };
        Ok(References { quoted, root, without })
    }

    fn react(&mut self, account: Account, time: Option<TimeMs>, to: MessageKey, text: &str) -> Result<Verdict> {
        let key = self.timeline.key("reaction", [to.0, account.user.0], text);
        if self.scratch.record(self.timeline.number, key)?.is_some() {
            return Ok(Verdict::Present);
        }
        if let Some(verdict) = self.obstacle(key, account, time) {
            return Ok(verdict);
        }
        let Some(target) = self.target(to)?.filter(|target| !target.is_removed) else {
            return Ok(Verdict::LeaveOut(NO_SUCH_MESSAGE));
        };
        self.append(
            key,
            account.user,
            time,
            Some(target),
            PlainContent::Reaction { to: target.seq, text: text.into() },
        );
        self.remember(key, None);
        Ok(self.added_by_last_step())
    }

    /// Returns the verdict on a new message or reaction that is planned already, or whose author was erased.
    fn obstacle(&self, key: u64, author: Account, time: Option<TimeMs>) -> Option<Verdict> {
        if author.erased > TimeMs(0) && (!author.is_there || time.is_none_or(|time| time <= author.erased)) {
            return Some(Verdict::LeaveOut("the user's messages have been erased"));
        }
        self.planned.contains_key(&key).then_some(Verdict::Wait)
    }

    /// Whether an earlier run may have imported an event of this time, although its record is not there.
    fn may_be_trimmed(&self, time: Option<TimeMs>) -> bool {
        let state = &self.timeline.state;
        state.trimmed_seq > 0 && time.map_or(!self.is_past_trimmed, |time| time.0 <= state.trimmed_ms)
    }

    fn join(
        &mut self,
        account: Account,
        time: Option<TimeMs>,
        until: Option<TimeMs>,
        is_admin: bool,
    ) -> Result<Verdict> {
        let (user, state) = (account.user, &self.timeline.state);
        let mut rejoin = None;
        if state.members.contains(&user.0) {
            // Only a member whom an import has removed comes back.
            let (count, latest) = self.moves_of(user)?;
            if count % 2 == 0 || time <= latest {
                return match until {
                    None if count % 2 == 0 => self.update_role(user, is_admin),
                    None => {
                        Ok(Verdict::Outdated(("a member", "an earlier run has removed them; give a later joined_at")))
                    }
                    Some(_) => Ok(Verdict::Present),
                };
            }
            rejoin = Some(self.move_key(user, count));
        }
        if let Some(why) = self.reason_not_to_join(account, until) {
            return Ok(Verdict::LeaveOut(why));
        }
        self.moved.insert(user);
        let Some(key) = rejoin else { return self.first_join(user, time, is_admin) };
        self.append(key, user, time, None, PlainContent::Join { users: vec![(user, is_admin)], sees_from: SeqId(0) });
        Ok(self.added_by_last_step())
    }

    fn reason_not_to_join(&self, account: Account, until: Option<TimeMs>) -> Option<&'static str> {
        match () {
            () if !account.is_there => Some(DELETED),
            () if self.timeline.state.banned.contains(&account.user.0) => Some("the user is banned from the group"),
            () if self.timeline.lacks_member_list => {
                Some("the group was imported with member lines, and the user has none")
            }
            () if self.has_records_after(until) => Some("the user would see stored messages from after their left_at"),
            () => None,
        }
    }

    fn has_records_after(&self, time: Option<TimeMs>) -> bool {
        time.is_some_and(|time| time.0 < self.timeline.state.last_time_ms)
    }

    fn first_join(&mut self, user: UserId, time: Option<TimeMs>, is_admin: bool) -> Result<Verdict> {
        if let Some(PlainStep::Record(PlainRecord { sender, content: PlainContent::Create { .. }, .. })) =
            self.plan.steps.first()
            && *sender == user
        {
            return Ok(Verdict::Add { step: 0, without: None });
        }
        let sees_from = match time {
            None => SeqId(1),
            Some(time) => self.scratch.first_since(self.timeline.number, time)?.map_or(SeqId(0), |first| first.seq),
        };
        match self.simultaneous_joiners(time, sees_from) {
            Some(users) => users.insert(users.partition_point(|(other, _)| *other < user), (user, is_admin)),
            None => {
                let content = PlainContent::Join { users: vec![(user, is_admin)], sees_from };
                self.append(self.timeline.key("join", [user.0, 0], ""), user, time, None, content);
            }
        }
        Ok(self.added_by_last_step())
    }

    /// Returns the users of the last planned record, if a user who joins for the first time can share it.
    fn simultaneous_joiners(&mut self, time: Option<TimeMs>, from: SeqId) -> Option<&mut Vec<(UserId, bool)>> {
        let PlainStep::Record(last) = self.plan.steps.last_mut()? else { return None };
        match &mut last.content {
            _ if time > Some(self.last.2) || self.timeline.state.members.contains(&last.sender.0) => None,
            PlainContent::Create { users, .. } => Some(users),
            // After a trim, `leave` needs each join to have its own record.
            PlainContent::Join { users, sees_from } if *sees_from == from && self.timeline.state.trimmed_seq == 0 => {
                Some(users)
            }
            _ => None,
        }
    }

    fn leave(&mut self, user: UserId, time: Option<TimeMs>) -> Result<Verdict> {
        let (count, latest) = self.moves_of(user)?;
        if count % 2 == 1 || time < latest {
            return Ok(Verdict::Present);
        }
        // If the record of the join is still there, that of an imported departure would be too.
        if self.may_be_trimmed(time)
            && self.scratch.record(self.timeline.number, self.timeline.key("join", [user.0, 0], ""))?.is_none()
        {
            return Ok(Verdict::LeaveOut(TRIMMED));
        }
        self.moved.insert(user);
        self.append(self.move_key(user, count), user, time, None, PlainContent::Leave);
        let late =
            ("the time of a departure", "the user still sees the later messages that were stored before this run");
        Ok(Verdict::Add { step: self.plan.steps.len() - 1, without: self.has_records_after(time).then_some(late) })
    }

    /// Returns the number of a user's imported departures and returns, which alternate, and the time of the latest.
    fn moves_of(&self, user: UserId) -> Result<(u64, Option<TimeMs>)> {
        let (mut count, mut latest) = (0, None);
        while let Some(record) = self.scratch.record(self.timeline.number, self.move_key(user, count))? {
            (count, latest) = (count + 1, Some(record.time));
        }
        Ok((count, latest))
    }

    fn move_key(&self, user: UserId, earlier_moves: u64) -> u64 {
        self.timeline.key("move", [user.0, earlier_moves], "")
    }

    fn read(&mut self, user: UserId, upto: ReadUpto) -> Result<Verdict> {
        let Timeline { number, id: conversation, .. } = *self.timeline;
        if self.last.1.0 > self.timeline.state.last_seq {
            return Ok(Verdict::Wait);
        }
        let position = match upto {
            ReadUpto::End => self.timeline.last_imported_message,
            ReadUpto::Time(time) => self.scratch.last_until(number, time)?.map(|found| (found.seq, found.ordinal)),
            ReadUpto::Message(key) => match self.scratch.record(number, self.timeline.message_key(key))? {
                Some(found) => Some((found.seq, found.ordinal)),
                None => return Ok(Verdict::LeaveOut(NO_SUCH_MESSAGE)),
            },
        };
        let Some((seq, ordinal)) = position else { return Ok(Verdict::Present) };
        let passes = self.scratch.last_written_here(number, seq, user)?;
        self.plan.steps.push(PlainStep::Read { conversation, user, seq, ordinal, passes });
        Ok(self.added_by_last_step())
    }

    fn target(&self, message: MessageKey) -> Result<Option<Target>> {
        let key = self.timeline.message_key(message);
        if let Some(planned) = self.planned.get(&key) {
            return Ok(Some(*planned));
        }
        let found = self.scratch.record(self.timeline.number, key)?;
        Ok(found.map(|Stored { seq, is_removed, .. }| Target {
            seq,
            is_planned: false,
            planned_root: None,
            is_removed,
        }))
    }

    fn append(
        &mut self,
        key: u64,
        sender: UserId,
        time: Option<TimeMs>,
        target: Option<Target>,
        content: PlainContent,
    ) {
        let (follows, next, time) = (self.last.0, self.last.1.next(), time.unwrap_or(self.last.2));
        let seq = if target.is_some_and(|target| target.is_planned) { next } else { SeqId(0) };
        let (conversation, id) = (self.timeline.id, ClientMsgId::imported(time, key));
        self.plan.steps.push(PlainStep::Record(PlainRecord { conversation, follows, seq, sender, id, content }));
        self.last = (key, next, time);
    }

    /// Makes the record that was just planned a possible target.
    fn remember(&mut self, key: u64, planned_root: Option<SeqId>) {
        self.planned.insert(key, Target { seq: self.last.1, is_planned: true, planned_root, is_removed: false });
    }

    fn added_by_last_step(&self) -> Verdict {
        Verdict::Add { step: self.plan.steps.len() - 1, without: None }
    }
}

fn message_body(message: &Message, media: &[u64], References { quoted, root, .. }: &References) -> (RecordKind, Bytes) {
    let kind = kind_of(&message.files);
    let preview = if kind == RecordKind::FILE { message.files[0].name.clone() } else { String::new() };
    let reply_to = quoted.or(*root).map(|quoted| Quote::of(quoted.seq));
    let extras = Extras { preview, reply_to, media: media.to_vec(), ..Extras::default() };
    let extras = ThreadedExtras::new(extras, root.map_or(SeqId(0), Target::thread));
    match extras.encoded_len() == 0 {
        true => (kind, Bytes::copy_from_slice(message.text.as_bytes())),
        false => (kind.with_extras(), extras::join(&extras.encode_to_vec(), message.text.as_bytes())),
    }
}

fn kind_of(files: &[Attachment]) -> RecordKind {
    let are_all = |prefix| files.iter().all(|file| file.mime.starts_with(prefix));
    match () {
        () if files.is_empty() => RecordKind::TEXT,
        () if are_all("image/") => RecordKind::IMAGE,
        () if are_all("video/") => RecordKind::VIDEO,
        () => RecordKind::FILE,
    }
}
