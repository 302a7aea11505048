//! Handlers for end-to-end encryption.

use bytes::{Bytes, BytesMut};
use fanout::service::{Enrolment, KeyLogPage, KeysCaller, ListedKeyItem, Roster};
use fanout::{Code, RequestError};
use logstore::id::UserId;
use sequencer::ItemData;
use sequencer::state::{DeviceKeys, KeyLogItemKind, KeyLogRow};
use skein_key_formats::{DeviceId, Header, KeyId};

use super::Answer;
use crate::auth::Role;
use crate::backend::Caller;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

pub(super) async fn encrypt(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::EncryptConversation { conversation, authorization } = parse(body)?;
    let conversation = convert::conversation_id(&conversation)?;
    if !core.allows_encryption {
        return Err(RequestError::new(
            Code::Forbidden,
            "the operator does not allow encryption: see encryption.allowed",
        ));
    }
    let from = core.services().keys.encrypt(caller.user, conversation, &authorization).await?;
    Ok(encode(&proto::EncryptedFrom { seq_id: from.0 }))
}

pub(super) async fn account(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::GetAccountKeys {} = parse(body)?;
    let (row, bound) = core.services().keys.account(session_of(caller)).await?;
    let devices = row.devices.iter().map(|device| proto::EnrolledDevice {
        credential: device.keys.credential.encode().into(),
        enrolled_ms: device.enrolled.0,
        session: device.session,
        this: bound == Some(device.id()),
    });
    Ok(encode(&proto::AccountKeys {
        identity: row.identity().map(|identity| copy(&identity.0)).unwrap_or_default(),
        next_serial: row.next_serial(),
        devices: devices.collect(),
        session: caller.credential().id(),
        allowed: core.allows_encryption,
    }))
}

pub(super) async fn enroll(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::EnrollDevice { device, recovery, replace, password } = parse(body)?;
    // A bot has no password, and its key is all that shows whose it is.
    if replace && !matches!(caller.role, Role::Bot(_)) {
        super::account::require_owner(core, caller, &password).await?;
    }
    let pair = |keys: proto::DeviceKeys| (keys.credential, keys.key_package);
    let enrolment =
        Enrolment { device: pair(device.unwrap_or_default()), recovery: recovery.map(pair), replaces: replace };
    done(core.services().keys.enroll(open_session(core, caller).await?, enrolment).await)
}

pub(super) async fn bind(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::BindDevice { enrolled, signature } = parse(body)?;
    let device = DeviceId(id(&enrolled, "enrolled")?);
    done(core.services().keys.bind(open_session(core, caller).await?, device, &signature).await)
}

pub(super) async fn remove(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let device = DeviceId(id(&parse::<proto::RemoveEnrolledDevice>(body)?.enrolled, "enrolled")?);
    done(core.services().keys.remove(session_of(caller), device).await)
}

pub(super) async fn get(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let users = Vec::from_iter(parse::<proto::GetKeys>(body)?.users.into_iter().map(UserId));
    let convert = |DeviceKeys { credential, package }| proto::DeviceKeys {
        credential: credential.encode().into(),
        key_package: package,
    };
    let devices = core.services().keys.published(caller.user, &users).await?.into_iter().map(convert).collect();
    Ok(encode(&proto::KeysList { devices }))
}

pub(super) async fn roster(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let conversation = convert::conversation_id(&parse::<proto::GetRoster>(body)?.conversation)?;
    let Roster { keys, history, devices } = core.services().keys.roster(caller.user, conversation).await?;
    Ok(encode(&proto::Roster {
        devices: devices.iter().map(|(user, id)| proto::RosterDevice { user: user.0, enrolled: copy(&id.0) }).collect(),
        newest: keys.newest.map(|key| copy(&key.0)).unwrap_or_default(),
        valid: keys.valid_keys(history).map(|key| copy(&key.0)).collect(),
        accepts_commit: keys.accepts_commit(history),
        encrypted_from: keys.from.0,
    }))
}

pub(super) async fn upload(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::UploadKeyPiece { conversation, upload, piece, data } = parse(body)?;
    let conversation = convert::conversation_id(&conversation)?;
    done(core.services().keys.upload(session_of(caller), conversation, (upload, piece), data).await)
}

pub(super) async fn commit(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::CommitKey { conversation, header, commit_bytes, data } = parse(body)?;
    let header = Header::decode(&header).map_err(malformed("header"))?;
    if header.conversation != convert::conversation_id(&conversation)? {
        return Err(RequestError::new(Code::BadField, "header: names another conversation"));
    }
    done(core.services().keys.commit(session_of(caller), header, commit_bytes, item_data(data)?).await)
}

pub(super) async fn ask(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::AskForKey { conversation, key, excluded } = parse(body)?;
    let (conversation, key) = (convert::conversation_id(&conversation)?, KeyId(id(&key, "key")?));
    let excluded = excluded.into_iter().map(UserId).collect();
    done(core.services().keys.ask(session_of(caller), conversation, key, excluded).await)
}

pub(super) async fn share(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::ShareKey { conversation, ask, data } = parse(body)?;
    let conversation = convert::conversation_id(&conversation)?;
    done(core.services().keys.share(session_of(caller), conversation, ask, item_data(data)?).await)
}

pub(super) async fn log(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::ReadKeyLog { conversation, after } = parse(body)?;
    let conversation = convert::conversation_id(&conversation)?;
    let KeyLogPage { items, next_after, history } =
        core.services().keys.log(session_of(caller), conversation, after).await?;
    Ok(encode(&proto::KeyLogPage {
        items: items.into_iter().map(|item| item_to_proto(item, caller.user)).collect(),
        next_after: next_after.unwrap_or(0),
        history: convert::id_bytes(history.0),
    }))
}

pub(super) async fn read(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::ReadKeyPiece { conversation, number, piece } = parse(body)?;
    let conversation = convert::conversation_id(&conversation)?;
    let data = core.services().keys.piece(session_of(caller), conversation, (number, piece)).await?;
    Ok(encode(&proto::KeyPiece { data }))
}

/// The error for a field that does not decode.
pub(super) fn malformed(field: &str) -> impl Fn(skein_key_formats::Error) -> RequestError {
    move |error| RequestError::new(Code::BadField, format!("{field}: {error}"))
}

fn session_of(caller: Caller) -> KeysCaller {
    KeysCaller { user: caller.user, session: caller.credential() }
}

/// Like `session_of`, after giving a minted token a session.
async fn open_session(core: &LocalCore, caller: Caller) -> Result<KeysCaller, RequestError> {
    match core.services().accounts.session_of(caller.user, caller.credential()).await? {
        0 => Err(RequestError::new(Code::NotAllowed, "this token cannot have a session, which a device needs")),
        _ => Ok(session_of(caller)),
    }
}

fn item_data(data: Option<proto::KeyData>) -> Result<ItemData, RequestError> {
    let (proto::KeyData { upload, pieces, last }, most) = (data.unwrap_or_default(), KeyLogRow::PIECES_MAX - 1);
    let too_long = || RequestError::new(Code::TooLong, format!("data.pieces: at most {most}"));
    let uploaded = u8::try_from(pieces).ok().filter(|pieces| usize::from(*pieces) <= most).ok_or_else(too_long)?;
    Ok(ItemData { upload, uploaded, last })
}

fn item_to_proto(ListedKeyItem { number, item, data }: ListedKeyItem, reader: UserId) -> proto::KeyLogItem {
    let mut listed = proto::KeyLogItem { number, author: item.author.0, size: item.bytes, data, ..Default::default() };
    match item.kind {
        KeyLogItemKind::Entry { header, commit_bytes, .. } => {
            listed.entry = Some(proto::KeyEntry { header: header.encode().into(), commit_bytes });
        }
        KeyLogItemKind::Ask { device, key, excluded, is_answered } => {
            let open = !is_answered && !excluded.contains(&reader);
            listed.ask = Some(proto::KeyAsk { enrolled: copy(&device.0), key: copy(&key.0), open });
        }
        KeyLogItemKind::Share { device, key, .. } => {
            listed.share = Some(proto::KeyShare { enrolled: copy(&device.0), key: copy(&key.0) });
        }
    }
    listed
}

fn id(bytes: &[u8], field: &str) -> Result<[u8; 16], RequestError> {
    convert::id16(bytes, field).map(u128::to_be_bytes)
}

fn copy(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

fn done(result: Result<(), RequestError>) -> Answer {
    result.map(|()| BytesMut::new())
}
