//! Signs the credentials with which devices reach the servers that carry a call's audio and video.
//!
//! Invariant: a credential is signed without contacting those servers, which check it with a shared secret. Only the
//! leader of the first shard calls LiveKit, to remove the participants who have lost their access.

use std::sync::Weak;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use fanout::push::{LiveKit, Secret, read_secret};
use fanout::{Code, RequestError};
use jsonwebtoken::{EncodingKey, Header};
use logstore::id::{ConversationId, TimeMs, UserId};
use ring::hmac;
use serde_json::json;

use super::LocalCore;
use crate::config::CallsConfig;
use crate::wire::proto::{CallAccess, IceServer, LiveKitAccess};

/// A LiveKit token is valid from this long ago, in case LiveKit's clock is behind.
const CLOCK_SKEW_SECONDS: u64 = 60;
/// The pause between two checks of LiveKit's participants, each of which takes a request for every room.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The `[calls]` section with its secrets.
pub(crate) struct CallAccessSigner {
    config: CallsConfig,
    turn_secret: Option<Secret>,
    livekit_secret: Option<Secret>,
    livekit: Option<LiveKit>,
}

/// A member who joins a group's call.
pub(crate) struct Participant {
    pub user: UserId,
    pub name: String,
    pub may_speak: bool,
}

impl CallAccessSigner {
    /// Reads the secrets. The error names the configuration key.
    pub fn open(config: &CallsConfig) -> Result<CallAccessSigner, String> {
        let read = |key: &str, file: &std::path::Path| {
            let secret = (!file.as_os_str().is_empty()).then(|| read_secret(file).and_then(check_is_bare)).transpose();
            secret.map_err(|why| format!("key \"calls.{key}\": {}: {why}", file.display()))
        };
        let livekit_secret = read("livekit_secret_file", &config.livekit_secret_file)?;
        let livekit =
            livekit_secret.as_ref().map(|secret| LiveKit::open(&config.livekit_url, &config.livekit_key, secret));
        Ok(CallAccessSigner {
            config: config.clone(),
            turn_secret: read("turn_secret_file", &config.turn_secret_file)?,
            livekit_secret,
            livekit: livekit.transpose().map_err(|why| format!("key \"calls.livekit_url\": {why}"))?,
        })
    }

    /// The ICE servers for a 1:1. The TURN credential is that of the "TURN REST API", coturn's `use-auth-secret`.
    pub fn for_direct(&self, user: UserId, now: TimeMs) -> CallAccess {
        let CallsConfig { stun_urls, turn_urls, relay_only, .. } = &self.config;
        let mut access = CallAccess { relay_only: *relay_only, ..CallAccess::default() };
        if !stun_urls.is_empty() && !relay_only {
            access.ice_servers.push(IceServer { urls: stun_urls.clone(), ..IceServer::default() });
        }
        if let Some(secret) = &self.turn_secret {
            let expires = self.expiry_seconds(now);
            let username = format!("{expires}:{user}");
            let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.reveal().as_bytes());
            let credential = STANDARD.encode(hmac::sign(&key, username.as_bytes()));
            access.ice_servers.push(IceServer { urls: turn_urls.clone(), username, credential });
            access.expires_ms = expires * 1000;
        }
        access
    }

    /// A token for the group's LiveKit room.
    pub fn for_group(
        &self,
        group: ConversationId,
        member: Participant,
        now: TimeMs,
    ) -> Result<CallAccess, RequestError> {
        let unset =
            || RequestError::new(Code::NotAllowed, "this server has no calls in groups: calls.livekit_url is not set");
        let key =
            self.livekit_secret.as_ref().and_then(|secret| EncodingKey::from_secret(secret.reveal().as_bytes()).ok());
        let key = key.ok_or_else(unset)?;
        let (Participant { user, name, may_speak }, room, expires) =
            (member, group.to_string(), self.expiry_seconds(now));
        let claims = json!({
            "iss": self.config.livekit_key,
            "sub": user.to_string(),
            "name": name,
            "nbf": (now.0 / 1000).saturating_sub(CLOCK_SKEW_SECONDS),
            "exp": expires,
            "video": {
                "room": room,
                "roomJoin": true,
                "canSubscribe": true,
                "canPublish": may_speak,
                "canPublishData": may_speak,
            },
        });
        let token = jsonwebtoken::encode(&Header::default(), &claims, &key).expect("HS256 signs with any secret");
        let livekit = LiveKitAccess { url: self.config.livekit_url.clone(), room, token };
        Ok(CallAccess { livekit: Some(livekit), expires_ms: expires * 1000, ..CallAccess::default() })
    }

    fn expiry_seconds(&self, now: TimeMs) -> u64 {
        now.0.div_ceil(1000) + self.config.credential_lifetime.0.as_secs()
    }
}

/// Keeps LiveKit's rooms in line with the groups, until the node has stopped.
pub(crate) async fn check_participants_periodically(core: Weak<LocalCore>) {
    let mut was_failing = false;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(core) = core.upgrade() else { return };
        let (signer, calls) = (core.call_access.load_full(), core.services.calls.clone());
        // A node in recovery has old members.
        let is_in_charge = core.sequencer().metadata_shard().leads() && !core.sequencer().is_read_only();
        drop(core);
        let Some(livekit) = signer.livekit.as_ref().filter(|_| is_in_charge) else { continue };
        let checked = calls.check_participants(livekit).await;
        if let Some(why) = checked.as_ref().err().filter(|_| !was_failing) {
            tracing::warn!(why, "cannot check LiveKit's participants, so removed members stay in calls; will retry");
        }
        was_failing = checked.is_err();
    }
}

/// A file with more than the secret would only show as calls that do not connect.
fn check_is_bare(secret: Secret) -> Result<Secret, String> {
    let text = secret.reveal();
    let is_more = text.contains(char::is_whitespace) || text.starts_with(['"', '\'', '#']) || text.contains("secret=");
    if is_more {
        return Err("must contain only the secret: one word, without quotes, a comment or the name of a setting".into());
    }
    Ok(secret)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_secret_file_has_the_secret_and_nothing_else() {
        let credential = |text: &str| {
            let mut file = tempfile::NamedTempFile::new().unwrap();
            file.write_all(text.as_bytes()).unwrap();
            let config = CallsConfig { turn_secret_file: file.path().into(), ..CallsConfig::default() };
            CallAccessSigner::open(&config)
                .map(|signer| signer.for_direct(UserId(7), TimeMs(1000)).ice_servers.remove(0))
        };
        assert_eq!(credential("aHVzaA==").unwrap().username, "601:7");
        assert_eq!(credential("\u{feff}aHVzaA==\r\n"), credential("aHVzaA=="));
        for text in ["new\nold", "# coturn\nhush", "\"hush\"", "static-auth-secret=hush", "APIkey: hush"] {
            assert!(credential(text).unwrap_err().contains("calls.turn_secret_file"), "{text}");
        }
    }
}
