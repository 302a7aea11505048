//! A client for the room service of a LiveKit server, which speaks Twirp with JSON.
//!
//! Invariant: each request carries its own short-lived token, with only the grant that it needs.

use std::path::Path;
use std::sync::Arc;

use jsonwebtoken::{EncodingKey, Header};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use reqwest::{Method, Request, StatusCode, Url};
use sequencer::SystemClock;
use serde::Deserialize;
use serde_json::{Value, json};

use super::http::client::{Bounds, Caller, Http};
use super::settings::Secret;
use crate::Limits;

/// A request's token is valid for this long before and after it, in case LiveKit's clock differs.
const CLOCK_SKEW_SECONDS: u64 = 60;
/// A participant with their tracks takes a few KiB of a listing.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// A LiveKit server.
#[doc(hidden)]
pub struct LiveKit {
    url: Url,
    key: String,
    secret: EncodingKey,
    caller: Caller,
}

/// Someone who is connected to a room.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Participant {
    pub identity: String,
    permission: Option<Permission>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Permission {
    #[serde(alias = "canPublish")]
    can_publish: bool,
    #[serde(alias = "canPublishData")]
    can_publish_data: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Listing {
    rooms: Vec<Room>,
    participants: Vec<Participant>,
}

#[derive(Deserialize)]
struct Room {
    name: String,
}

impl LiveKit {
    /// `url` is the WebSocket URL that devices use. The room service is at the same address.
    pub fn open(url: &str, key: &str, secret: &Secret) -> Result<LiveKit, String> {
        let url = Url::parse(url).map_err(|error| error.to_string())?.as_str().replacen("ws", "http", 1);
        let url = Url::parse(&url).map_err(|error| error.to_string())?;
        let secret = EncodingKey::from_secret(secret.reveal().as_bytes()).map_err(|error| error.to_string())?;
        let bounds = Bounds { answer_bytes: RESPONSE_BYTES_MAX, ..Bounds::from(&Limits::default()) };
        let caller = Caller::open("livekit", Path::new(""), Http::Any, bounds, Arc::new(SystemClock))?;
        Ok(LiveKit { url, key: key.into(), secret, caller })
    }

    /// The names of the open rooms.
    pub(crate) async fn rooms(&self) -> Result<Vec<String>, String> {
        let listing = self.call("ListRooms", json!({ "roomList": true }), json!({})).await?;
        Ok(listing.rooms.into_iter().map(|room| room.name).collect())
    }

    pub(crate) async fn participants(&self, room: &str) -> Result<Vec<Participant>, String> {
        Ok(self.call("ListParticipants", admin_of(room), json!({ "room": room })).await?.participants)
    }

    /// Disconnects a participant. A server that revokes tokens also refuses those that they hold.
    pub(crate) async fn remove(&self, room: &str, identity: &str) -> Result<(), String> {
        let request = json!({ "room": room, "identity": identity, "revoke_token_ts": self.now_seconds() + 1 });
        self.call("RemoveParticipant", admin_of(room), request).await.map(drop)
    }

    /// Lets a participant only watch and listen.
    pub(crate) async fn silence(&self, room: &str, identity: &str) -> Result<(), String> {
        let request = json!({ "room": room, "identity": identity, "permission": { "can_subscribe": true } });
        self.call("UpdateParticipant", admin_of(room), request).await.map(drop)
    }

    /// A room or a participant that has gone meanwhile gives an empty response.
    async fn call(&self, method: &str, grant: Value, body: Value) -> Result<Listing, String> {
        let mut url = self.url.clone();
        url.set_path(&format!("{}/twirp/livekit.RoomService/{method}", self.url.path().trim_end_matches('/')));
        let mut request = Request::new(Method::POST, url);
        request.headers_mut().insert(AUTHORIZATION, self.authorization(grant));
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        *request.body_mut() = Some(body.to_string().into());
        let response = self.caller.ask(request).await.map_err(|_| format!("{method}: no response"))?;
        let code = || serde_json::from_slice::<Value>(&response.body).unwrap_or_default()["code"].clone();
        match response.status {
            StatusCode::OK => serde_json::from_slice(&response.body).map_err(|error| format!("{method}: {error}")),
            StatusCode::NOT_FOUND if code() == "not_found" => Ok(Listing::default()),
            status => Err(format!("{method}: status {status}")),
        }
    }

    fn authorization(&self, grant: Value) -> HeaderValue {
        let now = self.now_seconds();
        let (from, until) = (now.saturating_sub(CLOCK_SKEW_SECONDS), now + CLOCK_SKEW_SECONDS);
        let claims = json!({ "iss": self.key, "nbf": from, "exp": until, "video": grant });
        let token = jsonwebtoken::encode(&Header::default(), &claims, &self.secret).expect("HS256 takes any secret");
        let mut header = HeaderValue::try_from(format!("Bearer {token}")).expect("a JWT is ASCII");
        header.set_sensitive(true);
        header
    }

    fn now_seconds(&self) -> u64 {
        self.caller.now().0 / 1000
    }
}

impl Participant {
    pub(crate) fn can_speak(&self) -> bool {
        self.permission.as_ref().is_some_and(|may| may.can_publish || may.can_publish_data)
    }
}

fn admin_of(room: &str) -> Value {
    json!({ "roomAdmin": true, "room": room })
}
