//! The server's rules for end-to-end encryption. It cannot read an entry's data, so these entries have only real headers.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use fanout::Code;
use fanout::before_send::AskedIn;
use gateway::config::{Config, Span};
use gateway::node::Node;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use logstore::RecordKind;
use logstore::id::{ConversationId, UserId};
use prost::Message;
use serde_json::json;
use skein_keys::{Device, DeviceId, Header, KeyId, RecoveryKey};

use crate::backend_api::{Api, text};
use crate::before_send::{SECRET, start_receiver};
use crate::raw::{Raw, create_group, new_id, open, register, start, start_with, text_message};

static PIECE: [u8; 32_768] = [7; 32_768];

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_valid_until_members_or_devices_change_and_its_entry_is_for_the_members_of_its_time() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let [mut ada, mut ben, mut cam] = Member::enrolled(&node, ["ada", "ben", "cam"]).await;
    let group = ada.encrypted_group(&[ben.user]).await;
    let first = ada.restart(&group).await.unwrap();
    let stored = ada.seal(&group, first);
    assert_eq!(ada.send(stored.clone()).await, Ok(()));

    ada.change(Operation::AddMembers, &group, cam.user).await.unwrap();
    assert_eq!(ada.send(ada.seal(&group, first)).await, Err(Code::StaleKey));
    assert_eq!(ada.send(stored.clone()).await, Ok(()), "a retry needs no valid key");
    let edit = proto::EditMessage {
        conversation: group.clone(),
        seq_id: 3,
        request_id: new_id(),
        content: stored.content,
        ..Default::default()
    };
    assert_eq!(ada.ask(Operation::EditMessage, &edit).await, Err(Code::StaleKey));
    let plain = proto::EditMessage { content: "plain".into(), ..edit };
    assert_eq!(ada.ask(Operation::EditMessage, &plain).await, Err(Code::NotAllowed));

    let second = ada.restart(&group).await.unwrap();
    ada.change(Operation::RemoveMembers, &group, ben.user).await.unwrap();
    let third = cam.restart(&group).await.unwrap();
    assert_eq!([ben.entries(&group).await, cam.entries(&group).await], [[first, second], [second, third]]);

    cam.ask(Operation::SignOut, &proto::SignOut::default()).await.unwrap();
    assert_eq!(ada.send(ada.seal(&group, third)).await, Err(Code::StaleKey));
    assert_eq!(ada.roster(&group).await.unwrap().devices.len(), 3, "two recovery devices, and Ada's");
    let fourth = ada.restart(&group).await.unwrap();
    ada.enroll(2).await.unwrap();
    assert_eq!(ada.send(ada.seal(&group, fourth)).await, Err(Code::StaleKey));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_a_bots_key_removes_the_devices_that_it_enrolled() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let [mut ada] = Member::enrolled(&node, ["ada"]).await;
    let (owner, recovery) = (Api::admin(&node).with_bearer(&ada.token), RecoveryKey::generate());
    let bot = owner.ok("bot.create", json!({"name": "helper"})).await["user"].take();
    let (user, mut keys) = (text(&bot).parse().unwrap(), Vec::new());
    for serials in [1..=2, 3..=3] {
        let key = owner.ok("bot.key", json!({"bot": bot, "name": "key", "scopes": ["read", "send"]})).await;
        let mut raw = Raw::signed_in(&node, &text(&key["api_key"])).await;
        for serial in serials {
            raw.call::<proto::KeysReply>(Operation::EnrollDevice, &enrolment(&recovery, user, serial).1).await.unwrap();
        }
        keys.push(key);
    }
    let group = ada.encrypted_group(&[user]).await;
    let shared = ada.restart(&group).await.unwrap();
    assert_eq!(ada.roster(&group).await.unwrap().devices.len(), 6);

    owner.ok("bot.revoke", json!({"bot": bot, "key": keys[0]["key"]})).await;
    assert_eq!(ada.send(ada.seal(&group, shared)).await, Err(Code::StaleKey));
    assert_eq!(ada.roster(&group).await.unwrap().devices.len(), 4, "two recovery devices, Ada's and the other key's");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_plaintext_reaches_neither_the_journal_nor_the_hook_even_if_the_conversation_is_on_disk() {
    let (dir, secret_file) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    let (url, mut asked) = start_receiver("messages", Default::default()).await;
    std::fs::write(&secret_file, SECRET).unwrap();
    // The hook's check loads the row of the 1:1, so that of the group is left to the leader.
    let configure = |config: &mut Config| {
        (config.before_send.url, config.before_send.secret_file) = (url.clone(), secret_file.path().into());
        (config.before_send.conversations, config.before_send.deadline) =
            (AskedIn::Direct, Span(Duration::from_secs(10)));
    };
    let mut node = start_with(dir.path(), configure).await;
    let [mut ada, ben, mut cam] = Member::enrolled(&node, ["ada", "ben", "cam"]).await;
    let (group, direct) = (create_group(&mut ada.raw, "secret", &[ben.user]).await, open(&mut ada.raw, "ben").await);
    let (plain, mut earlier) = (open(&mut ada.raw, "cam").await, Vec::new());
    for conversation in [&group, &direct] {
        let message = text_message(conversation, "marzipan");
        let send = proto::Send { messages: vec![message.clone()], ..Default::default() };
        earlier.push((ada.raw.call::<proto::SendReply>(Operation::Send, &send).await.unwrap().seq_ids[0], message));
        ada.encrypt(conversation).await.unwrap();
    }

    for _ in 0..2 {
        for (seq_id, stored) in &earlier {
            let (conversation, text) = (&stored.conversation, "anchovy");
            assert_eq!(ada.send(text_message(conversation, text)).await, Err(Code::NotAllowed));
            assert_eq!(cam.send(text_message(conversation, text)).await, Err(Code::NotMember));
            let draft = proto::SetDraft { conversation: conversation.clone(), text: text.into() };
            assert_eq!(ada.ask(Operation::SetDraft, &draft).await, Err(Code::NotAllowed));
            let (conversation, content) = (conversation.clone(), text.into());
            let edit = proto::EditMessage {
                conversation,
                seq_id: *seq_id,
                request_id: new_id(),
                content,
                ..Default::default()
            };
            assert_eq!(ada.ask(Operation::EditMessage, &edit).await, Err(Code::NotAllowed));
            assert_eq!(ada.send(stored.clone()).await, Ok(()), "a retry from before the encryption");
            assert_eq!(ada.send(text_message(&plain, "marzipan")).await, Ok(()));
            assert!(!journal_holds(
                dir.path(),
                &sequencer::Send::hash_of(RecordKind::TEXT, b"anchovy").0.to_le_bytes()
            ));
            let other = proto::Outgoing { content: "anchovy paste".into(), ..stored.clone() };
            assert_eq!(ada.send(other).await, Err(Code::IdempotencyConflict));
        }
        assert_eq!([b"marzipan", &b"anchovy"[..]].map(|text| journal_holds(dir.path(), text)), [true, false]);
        Api::admin(&node).ok("admin.seal_shards", json!({})).await;
        node.drain().await;
        node = start_with(dir.path(), configure).await;
        (ada.raw, cam.raw) = (Raw::signed_in(&node, &ada.token).await, Raw::signed_in(&node, &cam.token).await);
    }
    let contents = Vec::from_iter(std::iter::from_fn(|| asked.try_recv().ok()).map(|mut one| one["content"].take()));
    assert_eq!(contents, ["marzipan"; 5]);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_needs_the_present_roster_and_parent_and_leaves_other_keys_valid() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let [mut ada, mut ben] = Member::enrolled(&node, ["ada", "ben"]).await;
    let group = ada.encrypted_group(&[ben.user]).await;
    let raced = ben.header(&group).await;
    let key = ada.restart(&group).await.unwrap();
    assert_eq!(ben.commit(raced, proto::KeyData::default()).await, Err(Code::StaleKey));
    let mut foreign = ben.header(&group).await;
    foreign.roster = DeviceId::digest([ben.device.id()]);
    assert_eq!(ben.commit(foreign, proto::KeyData::default()).await, Err(Code::StaleKey));
    let header = ben.header(&group).await;
    assert_eq!(ben.commit(header, proto::KeyData { pieces: 1, ..Default::default() }).await, Err(Code::TooLong));

    for _ in 0..4 {
        ben.restart(&group).await.unwrap();
    }
    assert_eq!(ben.restart(&group).await, Err(Code::LimitReached));
    assert_eq!(ada.send(ada.seal(&group, key)).await, Ok(()));

    let set = |admins_post| proto::SetGroup {
        conversation: group.clone(),
        set: Some(proto::GroupSet { admins_post: Some(admins_post), ..Default::default() }),
        request_id: new_id(),
    };
    ada.ask(Operation::SetGroup, &set(true)).await.unwrap();
    assert_eq!(ben.restart(&group).await, Err(Code::AdminsPost));
    ada.ask(Operation::SetGroup, &set(false)).await.unwrap();
    let muted = Some(proto::GroupMuted { user: ben.user, until_ms: 1 << 50 });
    ada.ask(Operation::MuteMembers, &proto::MuteMembers { conversation: group.clone(), muted, request_id: new_id() })
        .await
        .unwrap();
    assert_eq!(ben.restart(&group).await, Err(Code::Muted));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_of_several_pieces_reaches_only_the_user_who_asked() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let [mut ada, mut ben] = Member::enrolled(&node, ["ada", "ben"]).await;
    let group = ada.encrypted_group(&[ben.user]).await;
    let key = ada.restart(&group).await.unwrap().0.to_vec().into();
    ben.ask(Operation::AskForKey, &proto::AskForKey { conversation: group.clone(), key, excluded: Vec::new() })
        .await
        .unwrap();

    let data = Some(proto::KeyData { upload: 9, pieces: 1, last: "end".into() });
    let share = |ask| proto::ShareKey { conversation: group.clone(), ask, data: data.clone() };
    assert_eq!(ada.ask(Operation::ShareKey, &share(2)).await, Err(Code::StaleKey), "its first piece is missing");
    ada.ask(Operation::UploadKeyPiece, &piece(&group)).await.unwrap();
    assert_eq!(ada.ask(Operation::ShareKey, &share(1)).await, Err(Code::BadRange));
    ada.ask(Operation::ShareKey, &share(2)).await.unwrap();

    let read = |piece| proto::ReadKeyPiece { conversation: group.clone(), number: 3, piece };
    for (number, expected) in [(1, &PIECE[..]), (2, b"end")] {
        assert_eq!(
            ben.raw.call::<proto::KeyPiece>(Operation::ReadKeyPiece, &read(number)).await.unwrap().data,
            expected
        );
    }
    assert_eq!(ada.ask(Operation::ReadKeyPiece, &read(1)).await, Err(Code::BadRange));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_needs_the_identity_and_the_next_serial_and_a_session_its_signature() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let [mut ada] = Member::enrolled(&node, ["ada"]).await;
    assert_eq!(ada.enroll(3).await, Err(Code::StaleKey));
    let mut request = enrolment(&RecoveryKey::generate(), ada.user, 2).1;
    assert_eq!(ada.ask(Operation::EnrollDevice, &request).await, Err(Code::NotAllowed));
    request.replace = true;
    assert_eq!(ada.ask(Operation::EnrollDevice, &request).await, Err(Code::BadCredentials));
    request.replace = false;
    request.device.as_mut().unwrap().key_package = vec![0; 1025].into();
    assert_eq!(ada.ask(Operation::EnrollDevice, &request).await, Err(Code::TooLong));

    let login = proto::Login { name: "ada".into(), password: "ada-password".into() };
    let tokens: proto::Tokens = ada.raw.call(Operation::Login, &login).await.unwrap();
    ada.raw = Raw::signed_in(&node, &tokens.access_token).await;
    let (session, enrolled) = (ada.account().await.session, Bytes::from(ada.device.id().0.to_vec()));
    let bind = |session| proto::BindDevice {
        enrolled: enrolled.clone(),
        signature: ada.device.sign_session(session).to_vec().into(),
    };
    let (wrong, right) = (bind(session + 1), bind(session));
    assert_eq!(ada.ask(Operation::BindDevice, &wrong).await, Err(Code::NotAllowed));
    assert_eq!(ada.ask(Operation::BindDevice, &right).await, Ok(()));

    for serial in 2..12 {
        ada.enroll(serial).await.unwrap();
    }
    assert_eq!(ada.account().await.devices.len(), 11);
    assert_eq!(ada.ask(Operation::BindDevice, &right).await, Err(Code::StaleKey), "the oldest device made room");
    until_limited(async || ada.enroll(1).await).await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_log_needs_an_encrypted_conversation_a_member_and_a_moderate_rate() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let [mut ada, mut ben, mut cam] = Member::enrolled(&node, ["ada", "ben", "cam"]).await;
    let (plain, group) = (create_group(&mut ada.raw, "plain", &[]).await, ada.encrypted_group(&[ben.user]).await);
    let dan = register(&node, "dan").await;
    assert_eq!(ada.change(Operation::AddMembers, &group, dan.user).await, Err(Code::NotAllowed));
    ada.change(Operation::Invite, &group, dan.user).await.unwrap();
    let answer = proto::AnswerInvitation { conversation: group.clone(), accept: true, request_id: new_id() };
    let mut invited = Raw::signed_in(&node, &dan.access_token).await;
    let joined = invited.call::<()>(Operation::AnswerInvitation, &answer).await;
    assert_eq!(joined.map_err(code_of), Err(Code::NotAllowed));
    ada.change(Operation::RemoveMembers, &group, ben.user).await.unwrap();

    assert_eq!(cam.try_key_log(&group).await, [Err(Code::NoSuchConversation); 6]);
    assert_eq!(ada.try_key_log(&plain).await, [Err(Code::NotAllowed); 6]);
    let [left, read] = [Err(Code::NotMember), Err(Code::BadRange)];
    assert_eq!(ben.try_key_log(&group).await, [left, left, left, Ok(()), Ok(()), read]);
    for at in 1..=3 {
        until_limited(async || ada.try_key_log(&plain).await[at]).await;
    }
    until_limited(async || ada.ask(Operation::UploadKeyPiece, &piece(&plain)).await).await;
    let removal = proto::RemoveEnrolledDevice { enrolled: ada.device.id().0.to_vec().into() };
    ada.ask(Operation::RemoveEnrolledDevice, &removal).await.unwrap();
    assert_eq!(ada.try_key_log(&group).await, [Err(Code::UnboundDevice); 6]);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_cannot_keep_changing_a_groups_keys_by_joining() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let [mut ada, mut ben] = Member::enrolled(&node, ["ada", "ben"]).await;
    let (group, set) =
        (ada.encrypted_group(&[]).await, Some(proto::GroupSet { joining: Some(2), ..Default::default() }));
    ada.ask(Operation::SetGroup, &proto::SetGroup { conversation: group.clone(), set, request_id: new_id() })
        .await
        .unwrap();
    until_limited(async || {
        let join = proto::JoinGroup { conversation: group.clone(), request_id: new_id(), ..Default::default() };
        ben.ask(Operation::JoinGroup, &join).await.unwrap();
        let approval = proto::ApproveMembers {
            conversation: group.clone(),
            users: vec![ben.user],
            accept: true,
            request_id: new_id(),
        };
        ada.ask(Operation::ApproveMembers, &approval).await?;
        ada.change(Operation::RemoveMembers, &group, ben.user).await
    })
    .await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_can_encrypt_a_group_only_with_the_signature_of_an_admins_device_that_was_not_removed() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let [mut ada, mut ben, mut cam] = Member::enrolled(&node, ["ada", "ben", "cam"]).await;
    let group = create_group(&mut ada.raw, "secret", &[ben.user]).await;
    let id = ConversationId::from_bytes(group[..].try_into().unwrap());
    let removal = proto::RemoveEnrolledDevice { enrolled: ada.device.id().0.to_vec().into() };
    ada.ask(Operation::RemoveEnrolledDevice, &removal).await.unwrap();
    let lost_in_a_restore = enrolment(&ada.key, ada.user, 5).0;
    let impostor = enrolment(&RecoveryKey::generate(), ada.user, 5).0;

    let valid = lost_in_a_restore.authorize(id).encode();
    let invalid = [
        ben.device.authorize(id).encode(),
        ada.device.authorize(id).encode(),
        impostor.authorize(id).encode(),
        lost_in_a_restore.authorize(ConversationId::group(1)).encode(),
        valid[1..].to_vec(),
    ];
    for authorization in invalid {
        assert_eq!(ben.encrypt_with(&group, authorization).await, Err(Code::NotAllowed));
    }
    assert_eq!(cam.encrypt_with(&group, valid.clone()).await, Err(Code::NoSuchConversation));
    ben.encrypt_with(&group, valid.clone()).await.unwrap();
    let record = ben.raw.history(&group).await.into_iter().find(|record| record.kind == 137).unwrap();
    assert_eq!((record.sender, &record.content[1..]), (ada.user, &valid[..]));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_can_forbid_new_encryption() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let [mut ada] = Member::enrolled(&node, ["ada"]).await;
    let (earlier, later) = (ada.encrypted_group(&[]).await, create_group(&mut ada.raw, "later", &[]).await);
    node.drain().await;

    let node = start_with(dir.path(), |config| config.encryption.allowed = false).await;
    ada.raw = Raw::signed_in(&node, &ada.token).await;
    assert!(!ada.account().await.allowed);
    assert_eq!(ada.encrypt(&later).await, Err(Code::Forbidden));
    let key = ada.restart(&earlier).await.unwrap();
    assert_eq!(ada.send(ada.seal(&earlier, key)).await, Ok(()));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_user_sees_the_blockers_devices_only_in_a_common_encrypted_group() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let [mut ada, mut ben, mut cam, mut dan] = Member::enrolled(&node, ["ada", "ben", "cam", "dan"]).await;
    let (group, direct) = (cam.encrypted_group(&[ada.user]).await, open(&mut dan.raw, "ada").await);
    dan.encrypt(&direct).await.unwrap();
    dan.restart(&direct).await.unwrap();
    assert_eq!([ben.devices_of(ada.user).await, dan.devices_of(ada.user).await], [2, 2]);

    for user in [ben.user, cam.user, dan.user] {
        ada.raw.call::<proto::Contact>(Operation::Block, &proto::OfUser { user }).await.unwrap();
    }
    let roster = dan.roster(&direct).await.unwrap();
    assert_eq!(roster.devices.len(), 3, "two recovery devices, and Dan's");
    ada.enroll(2).await.unwrap();
    assert_eq!(dan.roster(&direct).await, Ok(roster));
    assert_eq!(dan.restart(&direct).await, Err(Code::NotAllowed));
    assert_eq!(ada.roster(&direct).await.unwrap().devices.len(), 5);
    ada.restart(&direct).await.unwrap();
    assert_eq!([ben.devices_of(ada.user).await, dan.devices_of(ada.user).await], [0, 1]);

    assert_eq!(cam.devices_of(ada.user).await, 3);
    cam.restart(&group).await.unwrap();
    cam.change(Operation::RemoveMembers, &group, ada.user).await.unwrap();
    assert_eq!(cam.devices_of(ada.user).await, 0);
    node.drain().await;
}

struct Member {
    raw: Raw,
    user: u64,
    token: String,
    key: RecoveryKey,
    device: Device,
}

impl Member {
    async fn enrolled<const N: usize>(node: &Node, names: [&str; N]) -> [Member; N] {
        let mut members = Vec::new();
        for name in names {
            let (proto::Tokens { user, access_token: token, .. }, key) =
                (register(node, name).await, RecoveryKey::generate());
            let ((device, request), raw) = (enrolment(&key, user, 1), Raw::signed_in(node, &token).await);
            let mut member = Member { raw, user, token, key, device };
            member.ask(Operation::EnrollDevice, &request).await.unwrap();
            members.push(member);
        }
        members.try_into().ok().unwrap()
    }

    async fn ask(&mut self, operation: Operation, request: &impl Message) -> Result<(), Code> {
        self.raw.call::<proto::KeysReply>(operation, request).await.map(drop).map_err(code_of)
    }

    async fn account(&mut self) -> proto::AccountKeys {
        self.raw.call(Operation::GetAccountKeys, &proto::GetAccountKeys {}).await.unwrap()
    }

    async fn devices_of(&mut self, user: u64) -> usize {
        let request = proto::GetKeys { users: vec![user] };
        self.raw.call::<proto::KeysList>(Operation::GetKeys, &request).await.unwrap().devices.len()
    }

    async fn enroll(&mut self, serial: u32) -> Result<(), Code> {
        self.ask(Operation::EnrollDevice, &enrolment(&self.key, self.user, serial).1).await
    }

    async fn encrypt(&mut self, conversation: &Bytes) -> Result<(), Code> {
        self.encrypt_with(conversation, Vec::new()).await
    }

    async fn encrypt_with(&mut self, conversation: &Bytes, authorization: Vec<u8>) -> Result<(), Code> {
        let request =
            proto::EncryptConversation { conversation: conversation.clone(), authorization: authorization.into() };
        self.ask(Operation::EncryptConversation, &request).await
    }

    async fn encrypted_group(&mut self, members: &[u64]) -> Bytes {
        let group = create_group(&mut self.raw, "secret", members).await;
        self.encrypt(&group).await.unwrap();
        group
    }

    async fn change(&mut self, operation: Operation, group: &Bytes, user: u64) -> Result<(), Code> {
        self.ask(
            operation,
            &proto::ChangeMembers { conversation: group.clone(), users: vec![user], request_id: new_id() },
        )
        .await
    }

    async fn roster(&mut self, conversation: &Bytes) -> Result<proto::Roster, Code> {
        self.raw
            .call(Operation::GetRoster, &proto::GetRoster { conversation: conversation.clone() })
            .await
            .map_err(code_of)
    }

    /// The header of a restart for the present roster.
    async fn header(&mut self, conversation: &Bytes) -> Header {
        let roster = self.roster(conversation).await.unwrap_or_default();
        let digest =
            DeviceId::digest(roster.devices.iter().map(|device| DeviceId(device.enrolled[..].try_into().unwrap())));
        let id = ConversationId::from_bytes(conversation[..].try_into().unwrap());
        let mut header = Header::new(id, roster.newest[..].try_into().ok().map(KeyId), digest);
        header.is_restart = true;
        header.check[..16].copy_from_slice(&new_id());
        header
    }

    async fn commit(&mut self, header: Header, data: proto::KeyData) -> Result<(), Code> {
        let (conversation, header) = (header.conversation.to_bytes().to_vec().into(), header.encode().into());
        self.ask(Operation::CommitKey, &proto::CommitKey { conversation, header, commit_bytes: 0, data: Some(data) })
            .await
    }

    async fn restart(&mut self, conversation: &Bytes) -> Result<KeyId, Code> {
        let header = self.header(conversation).await;
        self.commit(header, proto::KeyData { last: "welcome".into(), ..Default::default() }).await.map(|()| header.id())
    }

    async fn entries(&mut self, conversation: &Bytes) -> Vec<KeyId> {
        let request = proto::ReadKeyLog { conversation: conversation.clone(), after: 0 };
        let page: proto::KeyLogPage = self.raw.call(Operation::ReadKeyLog, &request).await.unwrap();
        page.items.iter().filter_map(|item| Some(Header::decode(&item.entry.as_ref()?.header).unwrap().id())).collect()
    }

    /// Tries to upload, commit, share, ask, list and read.
    async fn try_key_log(&mut self, id: &Bytes) -> [Result<(), Code>; 6] {
        let ask = proto::AskForKey { conversation: id.clone(), key: new_id(), excluded: Vec::new() };
        [
            self.ask(Operation::UploadKeyPiece, &piece(id)).await,
            self.restart(id).await.map(drop),
            self.ask(Operation::ShareKey, &proto::ShareKey { conversation: id.clone(), ask: 1, data: None }).await,
            self.ask(Operation::AskForKey, &ask).await,
            self.ask(Operation::ReadKeyLog, &proto::ReadKeyLog { conversation: id.clone(), after: 0 }).await,
            self.ask(Operation::ReadKeyPiece, &proto::ReadKeyPiece { conversation: id.clone(), number: 9, piece: 1 })
                .await,
        ]
    }

    /// A message that names this key.
    fn seal(&self, conversation: &Bytes, key: KeyId) -> proto::Outgoing {
        let content = [&[1][..], &key.0, &[0; 116], &self.user.to_be_bytes()].concat().into();
        proto::Outgoing { kind: 11, content, ..text_message(conversation, "") }
    }

    async fn send(&mut self, message: proto::Outgoing) -> Result<(), Code> {
        // A new epoch lets a message follow one that was refused for the moment.
        static EPOCH: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(1);
        let epoch = EPOCH.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let request = proto::Send { messages: vec![message], epoch, ..Default::default() };
        let mut reply: proto::SendReply = self.raw.call(Operation::Send, &request).await.map_err(code_of)?;
        reply.refusals.pop().map_or(Ok(()), |refusal| Err(code_of(refusal.error.unwrap())))
    }
}

fn enrolment(key: &RecoveryKey, user: u64, serial: u32) -> (Device, proto::EnrollDevice) {
    let (device, recovery) = (key.enroll(UserId(user), serial).unwrap(), key.recovery_device(UserId(user)));
    let keys = |of: &Device| {
        Some(proto::DeviceKeys { credential: of.credential().encode().into(), key_package: "package".into() })
    };
    let request = proto::EnrollDevice { device: keys(&device), recovery: keys(&recovery), ..Default::default() };
    (device, request)
}

fn journal_holds(data_dir: &Path, bytes: &[u8]) -> bool {
    let files = std::fs::read_dir(data_dir.join("journal")).unwrap().flatten();
    files.flat_map(|file| std::fs::read(file.path())).any(|file| memchr::memmem::find(&file, bytes).is_some())
}

fn piece(conversation: &Bytes) -> proto::UploadKeyPiece {
    proto::UploadKeyPiece { conversation: conversation.clone(), upload: 9, piece: 1, data: Bytes::from_static(&PIECE) }
}

/// Repeats a request until it is over its rate.
async fn until_limited(mut request: impl AsyncFnMut() -> Result<(), Code>) {
    skein_test_support::within_timeout("a rate limit", async { while request().await != Err(Code::RateLimited) {} })
        .await;
}

fn code_of(error: proto::Error) -> Code {
    Code::from_number(error.code).unwrap()
}
