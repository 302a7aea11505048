use hyper::Version;
use jsonwebtoken::{DecodingKey, Validation};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use serde::Deserialize;

use super::*;
use crate::outbound::testing::{
    ManualClock, MockReply, MockServer, RING, RecordedRequest, START_TIME, TEST_CLIENT_LIMITS, mock_reply, notice,
    path, secret_file, temporary_ca_file,
};

const TOKEN: &str = "00fc13adff785122b4ad28809a3420982341241421348097878e577c991de8f0";

#[derive(Deserialize)]
struct DecodedClaims {
    iss: String,
    iat: u64,
}

/// Returns the claims of the request's provider token, if its signature is valid for `key`.
fn verified_claims(key: &DecodingKey, asked: &RecordedRequest) -> Option<DecodedClaims> {
    let token = asked.header("authorization").strip_prefix("bearer ")?;
    let mut validation = Validation::new(Algorithm::ES256);
    validation.required_spec_claims.clear();
    validation.validate_exp = false;
    let read = jsonwebtoken::decode::<DecodedClaims>(token, key, &validation).ok()?;
    (read.header.kid.as_deref() == Some("ABC123DEFG")).then_some(read.claims)
}

struct ApnsFixture {
    fake: MockServer,
    clock: Arc<ManualClock>,
    apns: Apns,
}

/// Sets up a mock APNs server that has the test's public key. It calls `answer` after verifying the provider token.
async fn start_mock_apns(answer: impl Fn(&RecordedRequest, u64) -> MockReply + Send + Sync + 'static) -> ApnsFixture {
    let ours = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    start_mock_apns_with(&ours, &ours, answer).await
}

async fn start_mock_apns_with(
    ours: &KeyPair,
    known: &KeyPair,
    answer: impl Fn(&RecordedRequest, u64) -> MockReply + Send + Sync + 'static,
) -> ApnsFixture {
    let known = DecodingKey::from_ec_pem(known.public_key_pem().as_bytes()).unwrap();
    let fake = MockServer::start(move |asked| match verified_claims(&known, asked) {
        Some(found) if found.iss == "TEAM123456" => answer(asked, found.iat),
        _ => mock_reply(403, json!({ "reason": "InvalidProviderToken" })),
    });
    let (fake, clock, key) = (fake.await, ManualClock::new(), secret_file(&ours.serialize_pem()));
    let options = ApnsOptions {
        endpoint: fake.url.clone(),
        ca_file: fake.ca_file.clone(),
        key_file: path(&key),
        key_id: "ABC123DEFG".into(),
        team_id: "TEAM123456".into(),
        topic: "com.example.chat".into(),
        ..ApnsOptions::default()
    };
    let apns = Apns::open("phone", &options, TEST_CLIENT_LIMITS, clock.clone()).unwrap();
    ApnsFixture { fake, clock, apns }
}

#[tokio::test]
async fn a_notification_has_the_apns_format() {
    let world = start_mock_apns(|_, _| mock_reply(200, "")).await;
    assert_eq!(world.apns.push(&notice(TOKEN)).await, Pushed::Accepted);
    let asked = world.fake.asked_once();
    assert_eq!((asked.version, asked.method.as_str()), (Version::HTTP_2, "POST"));
    assert_eq!(asked.path, format!("/3/device/{TOKEN}"));
    let ends_at = (START_TIME.0 / 1000 + 3600).to_string();
    for (name, value) in [
        ("apns-topic", "com.example.chat"),
        ("apns-push-type", "alert"),
        ("apns-priority", "10"),
        ("apns-expiration", ends_at.as_str()),
        ("apns-collapse-id", "c-12"),
    ] {
        assert_eq!(asked.header(name), value, "{name}");
    }
    let conversation = notice("").conversation.to_string();
    let aps = json!({
        "alert": { "title": "Ann \"the\" Smith", "body": "Lunch?\nAt 12 – é" },
        "badge": 3, "sound": "default", "mutable-content": 1, "thread-id": conversation,
    });
    let skein = json!({ "conversation": conversation, "seq": "45", "user": "7", "mention": "true" });
    assert_eq!(asked.json(), json!({ "aps": aps, "skein": skein }));
}

#[tokio::test]
async fn a_badge_only_update_has_no_sound() {
    let world = start_mock_apns(|_, _| mock_reply(200, "")).await;
    let read_elsewhere = Notification { title: String::new(), body: String::new(), badge: 0, ..notice(TOKEN) };
    assert_eq!(world.apns.push(&read_elsewhere).await, Pushed::Accepted);
    let asked = world.fake.asked_once();
    assert_eq!((&asked.json()["aps"], asked.header("apns-priority")), (&json!({ "badge": 0 }), "5"));
}

#[tokio::test]
async fn apns_responses_are_classified() {
    let later = |seconds| Pushed::Later { after: Duration::from_secs(seconds) };
    for (status, reason, pushed) in [
        (410, "Unregistered", Some(Pushed::Unregistered)),
        (410, "ExpiredToken", Some(Pushed::Unregistered)),
        (400, "BadDeviceToken", None),
        (400, "DeviceTokenNotForTopic", None),
        (400, "IdleTimeout", Some(later(1))),
        (400, "BadTopic", None),
        (403, "InvalidProviderToken", None),
        (413, "PayloadTooLarge", None),
        (429, "TooManyRequests", Some(later(60))),
        (500, "InternalServerError", Some(later(10))),
        (503, "ServiceUnavailable", Some(later(10))),
    ] {
        let world = start_mock_apns(move |_, _| mock_reply(status, json!({ "reason": reason }))).await;
        match (world.apns.push(&notice(TOKEN)).await, pushed) {
            (Pushed::Refused { reason: said }, None) => assert!(said.contains(reason), "{said}"),
            (said, expected) => assert_eq!(Some(said), expected, "{status} {reason}"),
        }
    }
}

#[tokio::test]
async fn a_throttled_request_waits_for_its_retry_delay() {
    let world = start_mock_apns(|_, _| MockReply::This(429, ("retry-after", "17"), "no JSON".into())).await;
    assert_eq!(world.apns.push(&notice(TOKEN)).await, Pushed::Later { after: Duration::from_secs(17) });
}

#[tokio::test]
async fn a_provider_token_is_reused_and_renewed_before_it_expires() {
    let world = start_mock_apns(|_, iat| mock_reply(200, iat)).await;
    for minutes in [0, 39, 1, 39, 2] {
        world.clock.advance(Duration::from_secs(60 * minutes));
        assert_eq!(world.apns.push(&notice(TOKEN)).await, Pushed::Accepted);
    }
    let tokens: Vec<String> = world.fake.asked().iter().map(|asked| asked.header("authorization").to_owned()).collect();
    assert!(
        tokens[0] == tokens[1] && tokens[1] != tokens[2] && tokens[2] == tokens[3] && tokens[3] != tokens[4],
        "{tokens:?}"
    );
}

#[tokio::test]
async fn an_expired_provider_token_is_renewed_and_the_notification_resent() {
    let world = start_mock_apns(|_, iat| match iat == START_TIME.0 / 1000 {
        true => mock_reply(403, json!({ "reason": "ExpiredProviderToken" })),
        false => mock_reply(200, ""),
    });
    let world = world.await;
    // A recently signed provider token is not replaced when Apple reports it as expired. Apple would reject such an
    // early renewal, and a new token would not help.
    assert!(matches!(world.apns.push(&notice(TOKEN)).await, Pushed::Refused { reason } if reason.contains("Expired")));
    world.clock.advance(Duration::from_secs(20 * 60));
    assert_eq!(world.apns.push(&notice(TOKEN)).await, Pushed::Accepted);
    assert_eq!(world.fake.asked().len(), 3);
}

#[tokio::test]
async fn a_token_signed_with_the_wrong_key_is_refused() {
    let [ours, known] = [(); 2].map(|()| KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap());
    let world = start_mock_apns_with(&ours, &known, |_, _| mock_reply(200, "")).await;
    let said = world.apns.push(&notice(TOKEN)).await;
    assert!(matches!(&said, Pushed::Refused { reason } if reason.contains("InvalidProviderToken")), "{said:?}");
}

#[tokio::test]
async fn an_invalid_device_token_is_dropped_without_a_request() {
    let world = start_mock_apns(|_, _| mock_reply(200, "")).await;
    for token in ["", "../../admin", "00fc?x=1", "00fc 13"] {
        assert_eq!(world.apns.push(&notice(token)).await, Pushed::Unregistered, "{token}");
    }
    assert!(world.fake.asked().is_empty());
}

#[tokio::test]
async fn the_error_for_a_wrong_environment_or_topic_names_the_setting_to_check() {
    for (reason, key) in [("BadDeviceToken", "endpoint"), ("DeviceTokenNotForTopic", "topic")] {
        let world = start_mock_apns(move |_, _| mock_reply(400, json!({ "reason": reason }))).await;
        let pushed = world.apns.push(&notice(TOKEN)).await;
        assert!(matches!(&pushed, Pushed::Refused { reason } if reason.contains(key)), "{pushed:?}");
    }
}

#[tokio::test]
async fn an_unregistered_token_comes_with_the_time_at_which_it_was_found_invalid() {
    let body = json!({ "reason": "Unregistered", "timestamp": START_TIME.0 });
    let world = start_mock_apns(move |_, _| mock_reply(410, &body)).await;
    let attempt = world.apns.attempt(&notice(TOKEN)).await;
    assert_eq!((attempt.outcome, attempt.unregistered_at), (Pushed::Unregistered, Some(START_TIME)));
}

#[tokio::test]
async fn only_the_too_many_requests_error_counts_as_a_per_device_rate_limit() {
    for (status, reason, is_device_throttled) in
        [(429, "TooManyRequests", true), (429, "TooManyProviderTokenUpdates", false), (503, "Shutdown", false)]
    {
        let world = start_mock_apns(move |_, _| mock_reply(status, json!({ "reason": reason }))).await;
        let attempt = world.apns.attempt(&notice(TOKEN)).await;
        assert!(matches!(attempt.outcome, Pushed::Later { .. }), "{reason}");
        assert_eq!(attempt.is_device_throttled, is_device_throttled, "{reason}");
    }
}

#[test]
fn errors_name_a_missing_setting_or_a_wrong_key_type() {
    let key = secret_file(&KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem());
    let (rsa, ca) = (secret_file(include_str!("../../testing/rsa.pem")), temporary_ca_file());
    let good = ApnsOptions {
        ca_file: path(&ca),
        key_file: path(&key),
        key_id: "K".into(),
        team_id: "T".into(),
        topic: "com.example".into(),
        ..ApnsOptions::default()
    };
    let open = |options: ApnsOptions| Apns::open("phone", &options, TEST_CLIENT_LIMITS, ManualClock::new()).map(drop);
    assert_eq!(open(good.clone()), Ok(()));
    for (key, options) in [
        ("topic", ApnsOptions { topic: " ".into(), ..good.clone() }),
        ("key_id", ApnsOptions { key_id: String::new(), ..good.clone() }),
        ("team_id", ApnsOptions { team_id: String::new(), ..good.clone() }),
        ("key_file", ApnsOptions { key_file: "".into(), ..good.clone() }),
        ("key_file", ApnsOptions { key_file: path(&rsa), ..good.clone() }),
        ("endpoint", ApnsOptions { endpoint: "http://api.push.apple.com".into(), ..good.clone() }),
        ("ca_file", ApnsOptions { ca_file: "/dev/null".into(), ..good.clone() }),
    ] {
        assert_eq!(open(options).unwrap_err().key, format!("push.providers.phone.{key}"));
    }
}

#[tokio::test]
async fn a_ring_is_a_voip_push_to_a_voip_token_and_an_alert_to_any_other() {
    let world = start_mock_apns(|_, _| mock_reply(200, "")).await;
    for provider in ["phone.voip", "phone"] {
        let mut notice = Notification { keep_secs: 60, ..notice(TOKEN) };
        notice.target.provider = provider.into();
        assert_eq!(world.apns.ring(&notice, RING).await.outcome, Pushed::Accepted);
    }
    let (asked, ends_at) = (world.fake.asked(), (START_TIME.0 / 1000 + 60).to_string());
    let headers = |at: usize| {
        ["apns-topic", "apns-push-type", "apns-priority", "apns-expiration"].map(|name| asked[at].header(name))
    };
    assert_eq!(headers(0), ["com.example.chat.voip", "voip", "10", &ends_at]);
    assert_eq!(headers(1), ["com.example.chat", "alert", "10", &ends_at]);
    let [voip, alert] = [0, 1].map(|at| asked[at].json());
    assert_eq!(["type", "caller", "video"].map(|name| &voip["skein"][name]), ["ring", "7", "true"]);
    assert!(voip["aps"] == json!({}) && alert["aps"]["alert"].is_object() && alert["skein"] == voip["skein"]);
}
