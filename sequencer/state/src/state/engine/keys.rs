//! Lists the keys of the state rows that each command reads or writes. The keys are known before the command is
//! applied.
//!
//! The shard's metadata row, its outboxes and its inboxes are always in memory, so they never need loading.
//! Their keys are reported anyway, so that each command's key list is complete.

use logstore::RecordKind;
use logstore::id::{ConversationId, ConversationName, SeqId, UserId};
use skein_model::ThreadedExtras;

use super::member_index::direct_conversation_users;
use crate::row::{
    AuditLog, Key, KeyLogRow, MentionsRow, PushTokensRow, Reactor, ReactorsRow, ReportKey, ReportLog, ReportQueue,
    SeqPage,
};
use crate::state::claimed;
use crate::{
    BackendStep, ChangeKeys, Command, DeviceStep, Effect, Follow, GroupEdited, Import, ItemData, KeysChange, MediaStep,
    ModerationStep, People, PersonalChange, PlainContent, PlainRecord, PlainStep, Redaction,
};

/// Calls `touch` with the key of every state row that applying `command` may read or change.
pub fn keys(command: &Command, touch: &mut impl FnMut(Key)) {
    touch(Key::Shard);
    match command {
        Command::Send(send) => {
            keys_of_send(send.conversation, send.sender, touch);
            keys_of_thread(send.conversation, ThreadedExtras::root_of(send.kind, &send.body), touch);
            keys_of_mentions(send.conversation, send.kind, &send.body, touch);
            keys_of_watcher(send.conversation, send.sender, touch);
        }
        Command::ClaimName { name, looks, .. } => touch(Key::Name(claimed(name, looks).to_owned())),
        Command::OpenSession { user, .. } => keys_of_user(*user, &[], touch),
        Command::RotateSession { user, .. } => {
            keys_of_user(*user, &[], touch);
            touch(Key::Identity(*user));
        }
        Command::OpenDirect { initiator, peer } => {
            touch(Key::User(*initiator));
            touch(Key::Relation(*initiator, *peer));
        }
        Command::GroupCreate { group, creator, members, .. }
        | Command::GroupCreateWithExtra { group, creator, members, .. } => {
            touch(Key::Conversation(*group));
            keys_of_members(*group, members.iter().chain([creator]), touch);
        }
        Command::GroupChange(change) => {
            touch(Key::Conversation(change.group));
            let heir = (change.heir != UserId(0)).then_some(&change.heir);
            let users = change.add.iter().chain(&change.remove).chain([&change.actor]).chain(heir);
            keys_of_members(change.group, users, touch);
            keys_of_bans(change.group, &change.add, touch);
            touch(Key::Requests(change.group, change.actor));
        }
        Command::GroupEdit(edit) => {
            touch(Key::Conversation(edit.group));
            touch(Key::Requests(edit.group, edit.actor));
            keys_of_members(edit.group, edit.what.users().iter().chain([&edit.actor]).chain(&edit.admins), touch);
            match &edit.what {
                GroupEdited::Invited(users) => keys_of_bans(edit.group, users, touch),
                GroupEdited::Asked => keys_of_bans(edit.group, &[edit.actor], touch),
                GroupEdited::Pinned { seq, .. } => touch(Key::seq_page(edit.group, SeqPage::RECALLS, *seq)),
                _ => {}
            }
        }
        Command::GroupBan(ban) => {
            touch(Key::Conversation(ban.group));
            keys_of_members(ban.group, ban.users.iter().chain([&ban.actor]), touch);
            keys_of_bans(ban.group, &ban.users, touch);
            touch(Key::Requests(ban.group, ban.actor));
        }
        Command::RoomEdit(edit) => {
            touch(Key::Conversation(edit.group));
            touch(Key::Member(edit.group, edit.actor));
            touch(Key::Requests(edit.group, edit.actor));
        }
        Command::MoveCursors(moves) => {
            for step in moves {
                touch(Key::Conversation(step.conversation));
                touch(Key::Member(step.conversation, step.user));
            }
        }
        Command::Effects { from, effects, .. } => {
            touch(Key::Inbox(*from));
            effects.iter().for_each(|effect| keys_of_effect(effect, touch));
        }
        Command::AckEffects { to, .. } => touch(Key::Outbox(*to)),
        Command::Trim { conversation, .. } | Command::Retain { conversation, .. } => {
            touch(Key::Conversation(*conversation));
        }
        Command::Recall(recall) => {
            keys_of_recall(recall.conversation, recall.actor, recall.seq, touch);
            keys_of_watcher(recall.conversation, recall.actor, touch);
        }
        Command::Edit(edit) => {
            keys_of_edit_or_reaction(edit.conversation, edit.actor, edit.seq, touch);
            keys_of_mentions(edit.conversation, edit.kind, &edit.content, touch);
            keys_of_watcher(edit.conversation, edit.actor, touch);
        }
        Command::React(react) => {
            keys_of_edit_or_reaction(react.conversation, react.actor, react.seq, touch);
            touch(Key::Reactors(react.conversation, react.seq, ReactorsRow::part_of(react.actor)));
            touch(Key::Requests(react.conversation, react.actor));
        }
        Command::CountReactions(count) => keys_of_edit_or_reaction(count.conversation, count.actor, count.seq, touch),
        Command::StartCall(start) => touch(Key::Conversation(start.conversation)),
        Command::ChangeCall(call) => keys_of_edit_or_reaction(call.conversation, call.caller, call.seq, touch),
        Command::Device(step) => keys_of_device_step(step, touch),
        Command::ChangeKeys(change) => keys_of_key_change(change, touch),
        Command::Import(step) => keys_of_import(step, touch),
        Command::People(people) => keys_of_account_command(people, touch),
        Command::Personal(change) => {
            touch(Key::Conversation(change.conversation));
            touch(Key::Member(change.conversation, change.user));
            if let PersonalChange::Hide(seq) = change.what {
                touch(Key::seq_page(change.conversation, change.user, seq));
            }
        }
        Command::Confirm { group, user, .. } => {
            touch(Key::Conversation(*group));
            touch(Key::Member(*group, *user));
        }
        Command::Token(change) => {
            touch(Key::User(change.user()));
            touch(Key::PushTokens(ConversationId::system(change.user())));
        }
        Command::Media(step) => {
            touch(Key::Media(step.media()));
            match &**step {
                MediaStep::Create { owner, .. } => {
                    touch(Key::User(*owner));
                    touch(Key::Uploads(*owner));
                }
                MediaStep::Settle { message, .. } => touch(Key::Uploads(message.sender)),
                MediaStep::SettleAvatar { owner, .. } => touch(Key::Uploads(*owner)),
                MediaStep::PageOut { media, page } | MediaStep::PageIn { media, page } => {
                    touch(Key::MediaPage(*media, *page))
                }
                _ => {}
            }
        }
        Command::Redact(step) => keys_of_redaction(step, touch),
        Command::Bot(step) => {
            keys_of_user(step.home(), &[], touch);
            touch(Key::Identity(step.home()));
        }
        Command::Backend(step) => match &**step {
            BackendStep::ContinueBroadcast { users, .. } => {
                users.iter().for_each(|user| keys_of_user(*user, &[], touch));
            }
            BackendStep::Audit { .. } => touch(Key::Conversation(AuditLog::conversation())),
            BackendStep::HoldExternalId { key, .. }
            | BackendStep::ClaimExternalId { key, .. }
            | BackendStep::SetIdentity { key, .. } => touch(Key::Name(key.clone())),
            BackendStep::SetExternalId { user, .. } => keys_of_external_id(*user, touch),
            BackendStep::AddServiceKey { .. } | BackendStep::BeginBroadcast { .. } => {}
        },
        Command::Moderation(step) => keys_of_moderation(step, touch),
        Command::Follow(Follow::Woken(woken)) => {
            woken.iter().for_each(|one| touch(Key::Member(one.conversation, one.user)));
        }
        Command::Follow(_)
        | Command::Init { .. }
        | Command::BeginHistory { .. }
        | Command::Level(_)
        | Command::Seal
        | Command::Merge { .. }
        | Command::Probe
        | Command::PlaceIndex(_)
        | Command::Split(_)
        | Command::BeginStream(_)
        | Command::EndStream(_)
        | Command::Tell { .. }
        | Command::Map(_)
        | Command::CopyMetadata { .. }
        | Command::Erase { .. }
        | Command::Erased { .. } => {}
    }
}

/// Calls `touch` with the keys that a send uses, except [`Key::Shard`]. A 1:1 needs no member row, because its
/// conversation row holds the write permissions.
pub(in crate::state) fn keys_of_send(conversation: ConversationId, sender: UserId, touch: &mut impl FnMut(Key)) {
    touch(Key::Conversation(conversation));
    if let Some(ConversationName::Group(_)) = conversation.name() {
        touch(Key::Member(conversation, sender));
    }
}

/// Calls `touch` with the key that a message uses besides, if it is a reply to `root`.
pub(in crate::state) fn keys_of_thread(conversation: ConversationId, root: Option<SeqId>, touch: &mut impl FnMut(Key)) {
    if let Some(root) = root {
        touch(Key::thread(conversation, root));
    }
}

/// Calls `touch` with the keys that a message or an edit uses besides, if its content mentions anyone.
#[inline(never)]
pub(in crate::state) fn keys_of_mentions(
    conversation: ConversationId,
    kind: RecordKind,
    body: &[u8],
    touch: &mut impl FnMut(Key),
) {
    MentionsRow::mentioned_by(kind, body).into_iter().for_each(|user| touch(Key::Mentions(conversation, user)));
}

/// Calls `touch` with the keys that a write uses besides, if its author may be a watcher of a room.
pub(in crate::state) fn keys_of_watcher(conversation: ConversationId, user: UserId, touch: &mut impl FnMut(Key)) {
    if let Some(ConversationName::Group(_)) = conversation.name() {
        touch(Key::Ban(conversation, user));
        touch(Key::Watcher(conversation, user));
    }
}

/// Calls `touch` with the state keys that a message edit or reaction uses.
fn keys_of_edit_or_reaction(conversation: ConversationId, actor: UserId, seq: SeqId, touch: &mut impl FnMut(Key)) {
    let recalls = Key::seq_page(conversation, SeqPage::RECALLS, seq);
    [Key::Conversation(conversation), Key::Member(conversation, actor), Key::changes(conversation, seq), recalls]
        .into_iter()
        .for_each(touch);
}

fn keys_of_recall(conversation: ConversationId, actor: UserId, seq: SeqId, touch: &mut impl FnMut(Key)) {
    keys_of_edit_or_reaction(conversation, actor, seq, touch);
    (0..ReactorsRow::PARTS).for_each(|part| touch(Key::Reactors(conversation, seq, part)));
}

fn keys_of_device_step(step: &DeviceStep, touch: &mut impl FnMut(Key)) {
    let users = match step {
        DeviceStep::Enroll { user, .. } | DeviceStep::Bind { user, .. } | DeviceStep::Remove { user, .. } => {
            std::slice::from_ref(user)
        }
        DeviceStep::Watch { users, .. } => users,
    };
    users.iter().flat_map(|user| [Key::User(*user), Key::Identity(*user)]).for_each(touch);
}

/// A new item's rows are not listed: their number follows from the state, and they are written without being read.
fn keys_of_key_change(command: &ChangeKeys, touch: &mut impl FnMut(Key)) {
    let ChangeKeys { conversation, author, .. } = *command;
    let uploaded =
        |data: &ItemData| (1..=data.uploaded).map(|piece| KeyLogRow::upload_key(conversation, author, piece));
    touch(Key::Conversation(conversation));
    touch(Key::Member(conversation, author));
    match &command.change {
        KeysChange::Encrypt { .. } | KeysChange::Ask { .. } | KeysChange::Trim { .. } => {}
        KeysChange::Upload { piece, .. } => touch(KeyLogRow::upload_key(conversation, author, *piece)),
        KeysChange::Commit { data, .. } => uploaded(data).for_each(touch),
        KeysChange::Share { ask, data } => uploaded(data).chain([Key::KeyLog(conversation, *ask, 0)]).for_each(touch),
    }
}

fn keys_of_moderation(step: &ModerationStep, touch: &mut impl FnMut(Key)) {
    match *step {
        ModerationStep::File { ref report, .. } => {
            touch(Key::Conversation(ReportLog::conversation()));
            let rows = [ReportKey::Queue, ReportKey::Reporter(report.reporter), report.latest_key()];
            rows.map(Key::Reports).into_iter().for_each(touch);
        }
        ModerationStep::Resolve { number, .. } => {
            let page = ReportKey::Statuses(ReportQueue::place_of(number).0);
            [ReportKey::Queue, page, ReportKey::Report(number)].map(Key::Reports).into_iter().for_each(touch);
        }
        ModerationStep::HoldCopies { number, .. }
        | ModerationStep::HoldCopiesOfBot { number, .. }
        | ModerationStep::DropHeldCopies { number } => {
            touch(Key::Reports(ReportKey::Report(number)));
        }
        ModerationStep::RemoveReaction { conversation, seq, .. } => {
            touch(Key::Conversation(conversation));
            touch(Key::changes(conversation, seq));
            (0..ReactorsRow::PARTS).for_each(|part| touch(Key::Reactors(conversation, seq, part)));
        }
        ModerationStep::HideRecords { conversation, ref seqs } => {
            touch(Key::Conversation(conversation));
            seqs.iter().for_each(|seq| touch(Key::seq_page(conversation, SeqPage::RECALLS, *seq)));
        }
        ModerationStep::ClearProfile { user, .. } | ModerationStep::ClearGreeting { to: user, .. } => {
            keys_of_user(user, &[], touch);
        }
    }
}

fn keys_of_redaction(step: &Redaction, touch: &mut impl FnMut(Key)) {
    match *step {
        Redaction::Row { key: Key::OutboxPage(to, _), .. } => touch(Key::Outbox(to)),
        Redaction::Row { key: ref key @ Key::Reactors(conversation, seq, _), .. } => {
            [key.clone(), Key::changes(conversation, seq)].into_iter().for_each(touch)
        }
        Redaction::Row { ref key, .. } => touch(key.clone()),
        Redaction::Changes { conversation, seq, .. } => {
            touch(Key::Conversation(conversation));
            touch(Key::changes(conversation, seq));
            (0..ReactorsRow::PARTS).for_each(|part| touch(Key::Reactors(conversation, seq, part)));
        }
        Redaction::FormerName { group, user: UserId(0), .. } => touch(Key::Conversation(group)),
        Redaction::FormerName { group, user, .. } => touch(Key::Member(group, user)),
        Redaction::SentGreeting { from, .. } => touch(Key::User(from)),
        Redaction::Record { .. } | Redaction::Searched { .. } => {}
    }
}

fn keys_of_account_command(people: &People, touch: &mut impl FnMut(Key)) {
    if let People::SetStanding { user, .. } = people {
        touch(Key::ExternalId(*user));
        touch(Key::LastSeen(*user));
    }
    match people {
        People::SetProfile { user, .. }
        | People::SetPolicy { user, .. }
        | People::SetSeenBy { user, .. }
        | People::Signal { to: user, .. } => keys_of_user(*user, &[], touch),
        People::SignOut { user, .. } | People::SetPassword { user, .. } | People::SetStanding { user, .. } => {
            keys_of_user(*user, &[], touch);
            touch(Key::PushTokens(ConversationId::system(*user)));
            touch(Key::Identity(*user));
        }
        People::UseSession { user, .. } => {
            touch(Key::User(*user));
            touch(Key::PushTokens(ConversationId::system(*user)));
        }
        People::Grant { user, peers } => keys_of_user(*user, peers, touch),
        People::RehashPassword { user, .. } => touch(Key::User(*user)),
        People::Granted { .. } => {}
        People::RecordLastSeen { users } => {
            users.iter().flat_map(|(user, _)| [Key::User(*user), Key::LastSeen(*user)]).for_each(touch);
        }
        People::SetContact { user, peer, .. } => keys_of_user(*user, &[*peer], touch),
        People::BlockBots { user, added, removed, .. } => keys_of_user(*user, &[&added[..], removed].concat(), touch),
        People::Befriend { user, peer, .. } => keys_of_user(*user.min(peer), &[*user.max(peer)], touch),
    }
}

/// Calls `touch` with the key of each of a user's rows: their account, their system log, and their side of the 1:1
/// conversation with each of `peers`.
fn keys_of_user(user: UserId, peers: &[UserId], touch: &mut impl FnMut(Key)) {
    let log = ConversationId::system(user);
    [Key::User(user), Key::Conversation(log), Key::Member(log, user)].into_iter().for_each(&mut *touch);
    peers.iter().for_each(|peer| touch(Key::Relation(user, *peer)));
}

fn keys_of_external_id(user: UserId, touch: &mut impl FnMut(Key)) {
    touch(Key::User(user));
    touch(Key::ExternalId(user));
}

fn keys_of_import(step: &Import, touch: &mut impl FnMut(Key)) {
    match step {
        Import::Ids { .. } => {}
        Import::Account { user, .. } => touch(Key::User(*user)),
        Import::ExternalId { user, .. } => keys_of_external_id(*user, touch),
        Import::Name { name, .. } => touch(Key::Name(name.clone())),
        Import::Plain(step) => keys_of_plain_step(step, touch),
        Import::Relation { user, peer, .. } | Import::Contact { user, peer, .. } => {
            touch(Key::User(*user));
            touch(Key::Relation(*user, *peer));
        }
        Import::Begin { conversation, .. } | Import::End { conversation, .. } => {
            touch(Key::Conversation(*conversation));
        }
        Import::GiveUp { conversation, .. } => {
            touch(Key::Conversation(*conversation));
            direct_conversation_users(*conversation)
                .into_iter()
                .flatten()
                .for_each(|user| touch(Key::Member(*conversation, user)));
        }
        Import::Members { conversation, members, .. } => {
            touch(Key::Conversation(*conversation));
            keys_of_members(*conversation, members.iter().map(|(user, _)| user), touch);
        }
        Import::Changes { conversation, messages, reactors, .. } => {
            touch(Key::Conversation(*conversation));
            messages.iter().for_each(|changed| touch(Key::changes(*conversation, changed.seq)));
            let part = |(seq, reactor): &(SeqId, Reactor)| (*seq, ReactorsRow::part_of(reactor.user));
            reactors.iter().map(part).for_each(|(seq, part)| touch(Key::Reactors(*conversation, seq, part)));
        }
        Import::Ban { conversation, user, .. } => {
            touch(Key::Conversation(*conversation));
            touch(Key::Ban(*conversation, *user));
        }
        Import::Paged { conversation, user, seqs, .. } => {
            touch(Key::Conversation(*conversation));
            touch(Key::Member(*conversation, *user));
            let pages = seqs.chunk_by(|one, next| SeqPage::number_of(*one) == SeqPage::number_of(*next));
            pages.for_each(|page| touch(Key::seq_page(*conversation, *user, page[0])));
        }
        Import::Record(record) => {
            touch(Key::Conversation(record.conversation));
            keys_of_thread(record.conversation, record.thread(), touch);
        }
        Import::Report(report) => [ReportKey::Queue, report.latest_key()].map(Key::Reports).into_iter().for_each(touch),
    }
}

fn keys_of_plain_step(step: &PlainStep, touch: &mut impl FnMut(Key)) {
    match *step {
        PlainStep::Record(ref record) => keys_of_plain_record(record, touch),
        PlainStep::Read { conversation, user, .. } => {
            touch(Key::Conversation(conversation));
            touch(Key::Member(conversation, user));
        }
        PlainStep::Open { user, peer } | PlainStep::Friend { user, peer, .. } | PlainStep::Block { user, peer } => {
            touch(Key::User(user));
            touch(Key::Relation(user, peer));
        }
        PlainStep::Nickname { user, .. }
        | PlainStep::ReplaceNickname { user, .. }
        | PlainStep::Password { user, .. } => touch(Key::User(user)),
        PlainStep::Upload { media, owner, .. } => {
            touch(Key::User(owner));
            touch(Key::Media(media));
        }
    }
}

fn keys_of_plain_record(record: &PlainRecord, touch: &mut impl FnMut(Key)) {
    let PlainRecord { conversation, sender, .. } = *record;
    touch(Key::Conversation(conversation));
    match &record.content {
        PlainContent::Message { kind, body } => {
            keys_of_thread(conversation, ThreadedExtras::root_of(*kind, body), touch)
        }
        PlainContent::Reaction { to, .. } => {
            keys_of_edit_or_reaction(conversation, sender, *to, touch);
            touch(Key::Reactors(conversation, *to, ReactorsRow::part_of(sender)));
        }
        PlainContent::Create { users, .. } | PlainContent::Join { users, .. } => {
            for user in users.iter().map(|(user, _)| *user).chain([sender]) {
                touch(Key::Member(conversation, user));
                touch(Key::Ban(conversation, user));
            }
        }
        PlainContent::Leave => touch(Key::Member(conversation, sender)),
        PlainContent::Edit { seq, .. } => keys_of_edit_or_reaction(conversation, sender, *seq, touch),
        PlainContent::Recall { seq, .. } => keys_of_recall(conversation, sender, *seq, touch),
        PlainContent::GroupEdit(what) => keys_of_members(conversation, what.users().iter().chain([&sender]), touch),
    }
}

fn keys_of_members<'a>(group: ConversationId, users: impl Iterator<Item = &'a UserId>, touch: &mut impl FnMut(Key)) {
    for user in users {
        touch(Key::Member(group, *user));
    }
}

fn keys_of_bans(group: ConversationId, users: &[UserId], touch: &mut impl FnMut(Key)) {
    users.iter().for_each(|user| touch(Key::Ban(group, *user)));
}

fn keys_of_effect(effect: &Effect, touch: &mut impl FnMut(Key)) {
    match effect {
        Effect::CreateAccount { user, .. } => touch(Key::User(*user)),
        Effect::ConfirmName { name, .. } | Effect::HoldName { name, .. } => touch(Key::Name(name.clone())),
        Effect::ExternalIdChanged { key, .. } => touch(Key::Name(key.clone())),
        Effect::OpenPeer { initiator, peer } => {
            touch(Key::User(*peer));
            touch(Key::Relation(*peer, *initiator));
        }
        Effect::PeerAnswered { initiator, peer, .. } => touch(Key::Relation(*initiator, *peer)),
        Effect::Befriended(change) | Effect::BefriendedInVain(change) => {
            keys_of_user(change.user, &[change.peer], touch);
        }
        Effect::OfGroup { user, .. } | Effect::BotOwned { bot: user, .. } | Effect::BotGone { owner: user, .. } => {
            keys_of_user(*user, &[], touch);
        }
        Effect::TokenClaimed(held) | Effect::TokenFreed(held) => {
            touch(Key::PushTokens(PushTokensRow::place(&held.token)));
        }
        Effect::TokenTaken(held) => touch(Key::PushTokens(ConversationId::system(held.user))),
        Effect::DevicesChanged { conversation, .. } | Effect::FriendInDirect { conversation, .. } => {
            touch(Key::Conversation(*conversation))
        }
        Effect::Placed { user, .. } => touch(Key::UserShards(*user)),
        Effect::GrantDirect { conversation, .. } => {
            touch(Key::Conversation(*conversation));
            // Both users get a member row when the 1:1 opens.
            for user in direct_conversation_users(*conversation).into_iter().flatten() {
                touch(Key::Member(*conversation, user));
            }
        }
    }
}
