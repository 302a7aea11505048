//! The audit log, and the operator scope with which the admin page reads it.

use fanout::Code;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use sequencer::state::AuditLog;
use serde_json::{Value, json};
use skein_test_support::wait_for;

use crate::backend_api::{Api, text};
use crate::raw::{Raw, register, start, start_with, text_message};
use crate::standalone_gateway::{any, gateway_of, node};

/// Lists all matching entries, two to a page, oldest first, as "ACTOR OPERATION OUTCOME NAME=VALUE...".
pub async fn entries(api: &Api, mut request: Value) -> Vec<String> {
    let detail = |detail: &Value| format!(" {}={}", text(&detail["name"]), text(&detail["value"]));
    let mut lines = Vec::new();
    request["limit"] = json!(2);
    loop {
        let page = api.ok("admin.list_audit", request.clone()).await;
        for entry in page["entries"].as_array().unwrap() {
            let [actor, operation, outcome] = ["actor", "operation", "outcome"].map(|field| text(&entry[field]));
            let details: String = entry["details"].as_array().unwrap().iter().map(detail).collect();
            lines.insert(0, format!("{actor} {operation} {outcome}{details}"));
        }
        if page["next_before"] == 0 {
            return lines;
        }
        request["before"] = page["next_before"].clone();
    }
}

/// Waits until the log has `count` entries. A request waits only briefly for its entry to be stored.
pub async fn wait_for_entries(api: &Api, count: usize) -> Vec<String> {
    wait_for(format!("{count} audit entries"), async || {
        let lines = entries(api, json!({})).await;
        if lines.len() >= count { Ok(lines) } else { Err(lines) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn actions_are_recorded_on_every_transport_without_names_or_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let core = node(dir.path(), any()).await;
    let gateway = gateway_of(vec![core.gateways_addr().unwrap()]).await;
    let admin = Api::admin(&core);
    let mut shop = admin.create_key("shop", &["users", "tokens", "act-as"]).await;
    shop.address = gateway.http_addr();
    let ann = text(&shop.ok("user.create", json!({"name": "ann", "password": "a secret password"})).await["user"]);
    shop.ok("user.mint_tokens", json!({"names": ["ann"]})).await;
    shop.refusal("user.mint_tokens", json!({"names": ["nobody"]})).await;
    // Neither of these two is an administrative action.
    shop.ok("user.list", json!({})).await;
    shop.refusal("service_key.list", json!({})).await;
    let group = text(&shop.acting_as("ann").ok("group.create", json!({"name": "tea"})).await["conversation"]);

    let mut raw = Raw::signed_in(&core, &admin.bearer).await;
    let disable = proto::DisableAccount { user: ann.parse().unwrap(), enable: false };
    raw.call::<proto::AccountReply>(Operation::DisableAccount, &disable).await.unwrap();
    admin.ok("message.history", json!({"conversation": group})).await;
    admin.ok("admin.erase_user", json!({"user": ann})).await;
    let group_id = u128::from_str_radix(&group, 16).unwrap().to_be_bytes().to_vec().into();
    let send = proto::Send { messages: vec![text_message(&group_id, "a secret notice")], ..Default::default() };
    raw.call::<proto::SendReply>(Operation::Send, &send).await.unwrap();

    let mut expected = [
        "admin service_key.create ok name=shop scopes=users,tokens,act-as".to_owned(),
        format!("key:shop user.create ok name=(omitted) password=(omitted) user={ann}"),
        format!("key:shop user.mint_tokens ok names=(omitted) user={ann}"),
        "key:shop user.mint_tokens no_such_user names=(omitted)".to_owned(),
        format!("key:shop group.create ok act_as={ann} name=(omitted)"),
        format!("admin account.disable ok user={ann}"),
        format!("admin message.history ok conversation={group}"),
        format!("admin admin.erase_user ok user={ann}"),
        format!("admin message.send unknown messages.conversation={group}"),
    ];
    let mut recorded = wait_for_entries(&admin, expected.len()).await;
    expected.sort();
    recorded.sort();
    assert_eq!(recorded, expected);
    assert_eq!(entries(&admin, json!({"actor": "key:shop"})).await.len(), 4);
    assert_eq!(entries(&admin, json!({"operations": ["user.create", "account.disable"]})).await.len(), 2);
    assert!(entries(&admin, json!({"since_ms": u64::MAX})).await.is_empty());
    gateway.drain().await;
    core.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acting_as_a_user_is_recorded_with_the_key_and_the_user_on_a_node_and_on_a_gateway() {
    let dir = tempfile::tempdir().unwrap();
    let core = node(dir.path(), any()).await;
    let gateway = gateway_of(vec![core.gateways_addr().unwrap()]).await;
    let admin = Api::admin(&core);
    let mut shop = admin.create_key("shop", &["act-as"]).await.acting_as("ann");
    let tokens = register(&core, "ann").await;
    let (ann, herself) = (tokens.user, admin.with_bearer(&tokens.access_token));
    let mut expected = vec!["admin service_key.create ok name=shop scopes=act-as".to_owned()];
    for address in [core.http_addr(), gateway.http_addr()] {
        shop.address = address;
        let group = herself.ok("group.create", json!({"name": "tea"})).await["conversation"].clone();
        herself.send(&group, "her own").await;
        shop.send(&group, "a secret").await;
        for operation in ["message.history", "group.dissolve"] {
            shop.ok(operation, json!({"conversation": group})).await;
        }
        for operation in ["account.sessions", "device.list", "receipt.read"] {
            shop.ok(operation, json!({})).await;
            expected.push(format!("key:shop {operation} ok act_as={ann}"));
        }
        shop.refusal("media.get", json!({"media": "77"})).await;
        let group = text(&group);
        expected.extend([
            format!("key:shop message.send unknown act_as={ann} messages.conversation={group}"),
            format!("key:shop message.history ok act_as={ann} conversation={group}"),
            format!("key:shop group.dissolve ok act_as={ann} conversation={group}"),
            format!("key:shop media.get no_such_media act_as={ann} media=77"),
        ]);
    }
    let mut recorded = wait_for_entries(&admin, expected.len()).await;
    expected.sort();
    recorded.sort();
    assert_eq!(recorded, expected);
    gateway.drain().await;
    core.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_sends_as_a_user_are_summarized_and_do_not_hide_another_operation() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let shop = Api::admin(&node).create_key("shop", &["act-as"]).await.acting_as("ann");
    let ann = register(&node, "ann").await.user;
    let group = shop.ok("group.create", json!({"name": "tea"})).await["conversation"].clone();
    for _ in 0..105 {
        shop.send(&group, "hello").await;
    }
    shop.ok("group.dissolve", json!({"conversation": group})).await;
    let before = wait_for_entries(&Api::admin(&node), 103).await;
    assert_eq!(before.iter().filter(|entry| entry.contains("message.send")).count(), 100);
    assert!(before.contains(&format!("key:shop group.dissolve ok act_as={ann} conversation={}", text(&group))));
    node.drain().await;

    let node = start(dir.path()).await;
    let after = wait_for_entries(&Api::admin(&node), 104).await;
    assert_eq!(after[103..], [format!("key:shop message.send unknown act_as={ann} requests=5")]);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_user_is_named_whom_a_key_acts_as_or_mints_a_token_for() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (admin, names) = (Api::admin(&node), Vec::from_iter((0..210).map(|number| format!("user{number:03}x"))));
    let users = Vec::from_iter(names.iter().map(|name| json!({"name": name})));
    admin.ok("admin.import_users", json!({"users": users})).await;
    let shop = admin.create_key("shop", &["act-as", "tokens"]).await;
    let minted = shop.ok("user.mint_tokens", json!({"names": names})).await;
    for name in &names {
        shop.acting_as(name).ok("signal.list", json!({})).await;
    }
    node.drain().await;

    let node = start(dir.path()).await;
    let users = Vec::from_iter(minted["tokens"].as_array().unwrap().iter().map(|tokens| text(&tokens["user"])));
    for operation in ["user.mint_tokens", "signal.list"] {
        let lines = entries(&Api::admin(&node), json!({"operations": [operation]})).await.join("\n");
        assert_eq!(users.iter().find(|user| !lines.contains(*user)), None, "{lines}");
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_survives_a_restart_and_cannot_be_used_as_a_conversation() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let admin = Api::admin(&node);
    let moderator = admin.create_key("moderator", &["moderation"]).await;
    admin.ok("admin.seal_shards", json!({})).await;
    let log = AuditLog::conversation().to_string();
    let refusals = [
        moderator.refusal("message.history", json!({"conversation": log})).await,
        admin.refusal("admin.trim", json!({"conversation": log, "before_seq": 2})).await,
        admin.refusal("admin.retain", json!({"conversation": log, "records": 1})).await,
    ];
    assert!(refusals.iter().all(|refusal| refusal.starts_with("404 no_such_conversation")), "{refusals:?}");
    let before = wait_for_entries(&admin, 5).await;
    node.drain().await;

    // The cluster's default retention would keep only the newest record of any conversation.
    let node = start_with(dir.path(), |config| config.retention.records = 1).await;
    let admin = Api::admin(&node);
    admin.ok("admin.sweep", json!({"force": true})).await;
    assert_eq!(wait_for_entries(&admin, 6).await[..5], before);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_key_works_only_at_the_admin_listener_and_reveals_no_message() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.admin_listen = Some(any())).await;
    let mut admin = Api::admin(&node);
    admin.address = node.admin_addr().unwrap();
    let operator = admin.create_key("ops", &["operator"]).await;
    let ann = register(&node, "ann").await;

    let details = operator.ok("admin.inspect_user", json!({"name": "ann"})).await;
    assert_eq!(details["sessions"].as_array().unwrap().len(), 1);
    operator.ok("admin.end_sessions", json!({"user": ann.user.to_string()})).await;
    let refresh = proto::Refresh { refresh_token: ann.refresh_token };
    let refused = Raw::connect(&node).await.call::<proto::Tokens>(Operation::Refresh, &refresh).await.unwrap_err();
    assert_eq!(refused.code, Code::SessionOver.number());
    assert!(wait_for_entries(&operator, 2).await.contains(&format!("key:ops admin.end_sessions ok user={}", ann.user)));

    for operation in ["message.history", "user.mint_tokens", "service_key.create", "webhook.set", "admin.open_export"] {
        assert!(operator.refusal(operation, json!({})).await.starts_with("403"), "{operation}");
    }
    let mut public = operator.clone();
    public.address = node.http_addr();
    assert!(public.refusal("admin.list_audit", json!({})).await.contains("admin_listen"));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_groups_are_listed_from_memory_and_from_segments() {
    let dir = tempfile::tempdir().unwrap();
    let mut created = Vec::new();
    for round in 0..2 {
        let node = start(dir.path()).await;
        let admin = Api::admin(&node);
        let owner = admin.with_bearer(&register(&node, &format!("owner-{round}")).await.access_token);
        for _ in 0..4 {
            created.push(text(&owner.ok("group.create", json!({"name": "tea"})).await["conversation"]));
        }
        created.sort();
        let (mut listed, mut after) = (Vec::new(), json!(""));
        while listed.is_empty() || after != "" {
            let page = admin.ok("admin.list_groups", json!({"after_conversation": after, "limit": 3})).await;
            // A development node also has the group of its demo users.
            let groups = page["groups"].as_array().unwrap().iter().filter(|group| group["name"] == "tea");
            listed.extend(groups.map(|group| text(&group["conversation"])));
            after = page["next_conversation"].clone();
            assert!(!listed.is_empty());
        }
        assert_eq!(listed, created);
        admin.ok("admin.seal_shards", json!({})).await;
        node.drain().await;
    }
}
