//! Admin handlers for data imports: applying batches of import commands, and checking which users and conversations
//! already exist.

use bytes::Bytes;
use fanout::service::{InspectedAccount, InspectedChange, InspectedConversation, InspectionCursor};
use fanout::{Code, RequestError};
use futures::future::join_all;
use logstore::id::{ConversationId, SeqId, UserId};
use logstore::{BodyPlace, RecordHead};
use sequencer::state::Role;
use sequencer::{Batch, Command, Import};
use skein_protocol::limits::IMPORT_LOOKUP_MAX;

use super::{Answer, refusals};
use crate::backend::Caller;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};

pub(super) async fn apply(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::ImportSteps = parse(body)?;
    let steps = decode_import_commands(&request.batch)?;
    let answers = core.services().imports.take(steps).await;
    let refused = (0..).zip(&answers).filter_map(|(position, answer)| Some((position, answer.as_ref().err()?)));
    Ok(encode(&proto::ImportedSteps { refusals: refusals(Operation::ImportSteps, refused) }))
}

/// Decodes a batch of log commands, and rejects it if any command is not an `Import` command.
fn decode_import_commands(batch: &Bytes) -> Result<Vec<Import>, RequestError> {
    let bad = |what: String| RequestError::new(Code::BadField, what);
    let batch = Batch::decode(batch)
        .map_err(|at| bad(format!("cannot decode the import batch at byte {}: expected {}", at.offset, at.what)))?;
    let step = |command| match command {
        Command::Import(step) => Ok(*step),
        _ => Err(bad("batch: contains a command that is not an import step".into())),
    };
    batch.commands.into_iter().map(step).collect()
}

pub(super) async fn lookup(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::LookImport = parse(body)?;
    if request.users.len() + request.names.len() + request.conversations.len() > IMPORT_LOOKUP_MAX {
        return Err(RequestError::new(
            Code::TooMany,
            format!("too many users, names and conversations: at most {IMPORT_LOOKUP_MAX} per request"),
        ));
    }
    let users: Vec<UserId> = request.users.into_iter().map(UserId).collect();
    let conversations = request.conversations.iter().map(convert::conversation_id).collect::<Result<Vec<_>, _>>()?;
    core.services().catch_up().await;
    let found = core.services().imports.look(&users, &request.names, &conversations).await?;
    Ok(encode(&proto::ImportLook {
        users: found.users.into_iter().map(convert::user_ref).collect(),
        names: found.names.into_iter().map(convert::user_ref).collect(),
        conversations: found.conversations.iter().map(convert::found_conversation).collect(),
    }))
}

pub(super) async fn inspect(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::InspectImport { users, conversations, identities } = parse(body)?;
    if users.len() + identities.len() + conversations.iter().map(|cursor| 1 + cursor.users.len()).sum::<usize>()
        > IMPORT_LOOKUP_MAX
    {
        let what = format!("too many users and conversations: at most {IMPORT_LOOKUP_MAX} per request");
        return Err(RequestError::new(Code::TooMany, what));
    }
    let cursors = conversations.into_iter().map(cursor_from_proto).collect::<Result<Vec<_>, _>>()?;
    let (imports, users) = (&core.services().imports, user_ids(users)?);
    let (users, conversations) =
        (imports.inspect_accounts(&users).await?, imports.inspect_conversations(&cursors).await?);
    let account = |found: InspectedAccount| proto::InspectedAccount {
        exists: found.is_there,
        name: found.name,
        has_password: found.has_password,
        nickname: found.nickname,
        suspended: found.is_suspended,
        erased_ms: found.erased.unwrap_or_default().0,
    };
    let accounts = &core.services().accounts;
    let linked = join_all(identities.iter().map(|one| accounts.linked_account(&one.issuer, &one.subject))).await;
    Ok(encode(&proto::ImportInspection {
        users: users.into_iter().map(account).collect(),
        linked: linked.into_iter().map(|user| Ok(user?.unwrap_or_default().0)).collect::<Result<_, RequestError>>()?,
        conversations: conversations
            .into_iter()
            .map(|found| found.map(inspected_to_proto).unwrap_or_default())
            .collect(),
    }))
}

fn user_ids(users: Vec<u64>) -> Result<Vec<UserId>, RequestError> {
    let checked = |user| (1..ConversationId::ID_LIMIT).contains(&user).then_some(UserId(user));
    users
        .into_iter()
        .map(checked)
        .collect::<Option<_>>()
        .ok_or_else(|| RequestError::new(Code::BadField, "users: not a user id"))
}

fn cursor_from_proto(cursor: proto::ImportCursor) -> Result<InspectionCursor, RequestError> {
    let conversation = convert::conversation_id(&cursor.conversation)?;
    Ok(InspectionCursor { conversation, after: SeqId(cursor.after_seq), users: user_ids(cursor.users)? })
}

fn inspected_to_proto(found: InspectedConversation) -> proto::InspectedConversation {
    let members = |has: fn(Option<Role>) -> bool| {
        found.members.iter().filter(move |(_, role)| has(*role)).map(|(user, _)| user.0)
    };
    let record = |&(head, checksum): &(RecordHead, u32)| proto::InspectedRecord {
        seq_id: head.seq.0,
        ordinal: head.ordinal.0,
        sender: head.sender.0,
        sent_at_ms: head.sent_at().0,
        key: head.client_msg_id.import_parts().map_or(0, |(_, key)| key),
        countable: head.kind.is_countable(),
        removed: head.body == BodyPlace::Removed,
        checksum,
    };
    proto::InspectedConversation {
        exists: true,
        last_seq: found.last_seq.0,
        last_time_ms: found.last_time.0,
        last_key: found.last_key,
        trimmed_seq: found.floor.before.0.saturating_sub(1),
        trimmed_ms: found.floor.time.0,
        members: members(|_| true).collect(),
        current_members: members(|role| role.is_some()).collect(),
        admins: members(|role| role == Some(Role::Admin)).collect(),
        owner: found.owner.0,
        title_checksum: found.title_checksum,
        admins_post: found.admins_post,
        changes: found.changes.iter().map(change_to_proto).collect(),
        member_count: found.member_count,
        banned: found.banned.iter().map(|user| user.0).collect(),
        records: found.heads.iter().map(record).collect(),
    }
}

fn change_to_proto(change: &InspectedChange) -> proto::InspectedChange {
    let (SeqId(edited_seq), checksum) = change.edit.unwrap_or_default();
    proto::InspectedChange {
        imported: change.is_imported,
        edited_seq,
        checksum,
        sets_title: change.sets_title,
        sets_admins_post: change.sets_admins_post,
        roles: change.roles.iter().map(|user| user.0).collect(),
        joined: change.joined.iter().map(|user| user.0).collect(),
    }
}

pub(super) async fn check_users(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::ImportUsers = parse(body)?;
    if request.users.len() > IMPORT_LOOKUP_MAX {
        let what = format!("too many accounts: at most {IMPORT_LOOKUP_MAX} per request");
        return Err(RequestError::new(Code::TooMany, what));
    }
    let results = join_all(
        (0..).zip(&request.users).map(|(position, user)| check_user(core, position, user, request.match_existing)),
    )
    .await;
    let refused = (0..).zip(&results).filter_map(|(position, result)| Some((position, result.as_ref().err()?)));
    let refusals = refusals(Operation::CheckUsers, refused);
    Ok(encode(&proto::CheckedUsers { users: results.into_iter().flatten().collect(), refusals }))
}

async fn check_user(
    core: &LocalCore,
    position: u32,
    asked: &proto::ImportUser,
    match_existing: bool,
) -> Result<proto::CheckedUser, RequestError> {
    let accounts = &core.services().accounts;
    let checked = accounts.check_import(&asked.name, &asked.password_phc).await?;
    check_external_id(core, asked).await?;
    if !(asked.issuer.is_empty() && asked.subject.is_empty()) {
        accounts.check_bind(checked.existing, &asked.issuer, &asked.subject).await?;
    }
    if let Some(user) = checked.existing.filter(|_| !match_existing) {
        check_is_imported(core, user, asked).await?;
    }
    let user = checked.existing.map_or(0, |user| user.0);
    Ok(proto::CheckedUser { position, user, claims: checked.claims, blocked_by: checked.blocked_by })
}

/// Checks that `user`, who has the name of an imported account, is that account.
pub(super) async fn check_is_imported(
    core: &LocalCore,
    user: UserId,
    asked: &proto::ImportUser,
) -> Result<(), RequestError> {
    let proto::ImportUser { name, external_id, issuer, subject, password_phc: _ } = asked;
    core.services().accounts.check_is_imported(user, name, external_id, (issuer, subject)).await
}

/// Checks that an imported account could get its external id, if it has one.
pub(super) async fn check_external_id(core: &LocalCore, asked: &proto::ImportUser) -> Result<(), RequestError> {
    match asked.external_id.as_str() {
        "" => Ok(()),
        id => core.services().accounts.check_external_id_import(&asked.name, id).await,
    }
}
