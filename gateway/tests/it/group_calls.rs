//! The participants of a group's call follow the group. LiveKit is a mock of its room service.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::routing::post;
use jsonwebtoken::{DecodingKey, Validation};
use parking_lot::Mutex;
use serde_json::{Value, json};
use skein_test_support::wait_for;
use tokio::net::TcpListener;

use crate::backend_api::{Api, text};
use crate::raw::start_with;

const SECRET: &str = "0123456789abcdef0123456789abcdef";

/// Whether each participant can publish, by room and identity.
type Participants = BTreeMap<(String, String), bool>;

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_or_suspended_member_leaves_the_call_and_a_muted_one_only_listens() {
    let (dir, secret_file) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&secret_file, SECRET).unwrap();
    let (livekit, listener) = (Arc::new(Mutex::default()), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let url = format!("ws://{}", listener.local_addr().unwrap());
    let routes = Router::new().route("/twirp/livekit.RoomService/{method}", post(serve)).with_state(livekit.clone());
    tokio::spawn(async move { axum::serve(listener, routes).await });
    let node = start_with(dir.path(), |config| {
        (config.calls.livekit_url, config.calls.livekit_key) = (url, "skein".into());
        config.calls.livekit_secret_file = secret_file.path().into();
    })
    .await;
    let key = Api::admin(&node).create_key("shop", &["users", "act-as", "accounts"]).await;
    let [ann, ben, cam, dee] =
        futures::future::join_all(["ann", "ben", "cam", "dee"].map(|name| key.create_user(name)))
            .await
            .try_into()
            .unwrap();
    let owner = key.acting_as("ann");
    let group =
        owner.ok("group.create", json!({"name": "tea", "members": [ben, cam, dee]})).await["conversation"].take();
    let room = text(&owner.ok("call.access", json!({"conversation": group})).await["livekit"]["room"]);
    let in_room = |identity: &str| (room.clone(), identity.to_owned());
    let staying = [in_room(&ann), in_room("recorder"), in_room("12345"), ("another app".into(), ben.clone())];
    let mut expected = Participants::from_iter(staying.map(|participant| (participant, true)));
    *livekit.lock() = expected.clone();
    livekit.lock().extend([&ben, &cam, &dee].map(|user| (in_room(user), true)));

    owner.ok("group.kick", json!({"conversation": group, "users": [ben]})).await;
    key.ok("user.suspend", json!({"user": cam})).await;
    owner.ok("group.set", json!({"conversation": group, "set": {"admins_post": true}})).await;
    expected.insert(in_room(&dee), false);
    let is_as_expected = async || {
        let present: Participants = livekit.lock().clone();
        if present == expected { Ok(()) } else { Err(present) }
    };
    wait_for("the call to follow the group", is_as_expected).await;
    livekit.lock().insert(in_room(&ben), true);
    wait_for("the removed member, who came back with an old token, to leave again", is_as_expected).await;
    node.drain().await;
}

async fn serve(
    State(participants): State<Arc<Mutex<Participants>>>,
    Path(method): Path<String>,
    headers: HeaderMap,
    body: String,
) -> String {
    let token = headers["authorization"].to_str().unwrap().strip_prefix("Bearer ").unwrap();
    let key = DecodingKey::from_secret(SECRET.as_bytes()).unwrap();
    let claims: Value = jsonwebtoken::decode(token, &key, &Validation::default()).unwrap().claims;
    let (request, mut participants) = (serde_json::from_str::<Value>(&body).unwrap(), participants.lock());
    if method == "ListRooms" {
        assert_eq!(claims["video"], json!({"roomList": true}));
        let names = std::collections::BTreeSet::from_iter(participants.keys().map(|(room, _)| room));
        return json!({"rooms": Vec::from_iter(names.iter().map(|name| json!({"name": name})))}).to_string();
    }
    let room = text(&request["room"]);
    assert_eq!(claims["video"], json!({"roomAdmin": true, "room": room}));
    match method.as_str() {
        "RemoveParticipant" => {
            assert!(request["revoke_token_ts"].as_u64() > claims["nbf"].as_u64());
            participants.remove(&(room.clone(), text(&request["identity"])));
        }
        "UpdateParticipant" => {
            assert_eq!(request["permission"], json!({"can_subscribe": true}));
            participants.insert((room.clone(), text(&request["identity"])), false);
        }
        _ => assert_eq!(method, "ListParticipants"),
    }
    let listed = participants.iter().filter(|((name, _), _)| *name == room);
    let listed = listed.map(|((_, identity), can)| json!({"identity": identity, "permission": {"can_publish": can}}));
    json!({"participants": Vec::from_iter(listed)}).to_string()
}
