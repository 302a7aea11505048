use futures::future::join_all;
use jsonwebtoken::{DecodingKey, Validation};

use super::*;
use crate::outbound::testing::{
    ManualClock, MockReply, MockServer, RING, RecordedRequest, START_TIME, TEST_CLIENT_LIMITS, mock_reply, notice,
    path, secret_file, temporary_ca_file,
};

const GOOGLE_TOKEN_URL: &str = "https://oauth2.googleapis.com/token";
const EMAIL: &str = "push@example.iam.gserviceaccount.com";

#[derive(Deserialize)]
struct DecodedClaims {
    iss: String,
    scope: String,
    iat: u64,
    exp: u64,
}

/// The mock token endpoint: returns an access token if the request's JWT was signed by the service account.
fn grant_access_token(asked: &RecordedRequest) -> MockReply {
    let key = DecodingKey::from_rsa_pem(include_bytes!("../../testing/rsa.pub.pem")).unwrap();
    let mut validation = Validation::new(Algorithm::RS256);
    validation.validate_exp = false;
    validation.set_audience(&[GOOGLE_TOKEN_URL]);
    assert_eq!(asked.field("grant_type"), "urn:ietf:params:oauth:grant-type:jwt-bearer");
    match jsonwebtoken::decode::<DecodedClaims>(asked.field("assertion"), &key, &validation) {
        Ok(read) => {
            let DecodedClaims { iss, scope, iat, exp } = read.claims;
            assert_eq!((iss.as_str(), scope.as_str(), exp - iat), (EMAIL, SCOPE, 3600));
            assert_eq!(read.header.kid.as_deref(), Some("key-1"));
            mock_reply(
                200,
                json!({ "access_token": format!("ya29.{iat}"), "expires_in": 3599, "token_type": "Bearer" }),
            )
        }
        Err(_) => mock_reply(400, json!({ "error": "invalid_grant", "error_description": "Invalid JWT Signature." })),
    }
}

fn service_account_json(key: &str) -> String {
    let account = json!({
        "type": "service_account", "project_id": "example", "private_key_id": "key-1", "private_key": key,
        "client_email": EMAIL, "token_uri": GOOGLE_TOKEN_URL,
    });
    account.to_string()
}

struct FcmFixture {
    fake: MockServer,
    clock: Arc<ManualClock>,
    fcm: Fcm,
}

/// A mock of FCM. `login` handles the token endpoint, and `push` everything else.
async fn start_mock_fcm(
    login: impl Fn(&RecordedRequest) -> MockReply + Send + Sync + 'static,
    push: impl Fn(&RecordedRequest) -> MockReply + Send + Sync + 'static,
) -> FcmFixture {
    let fake = MockServer::start(move |asked| if asked.path == "/token" { login(asked) } else { push(asked) }).await;
    let file = secret_file(&service_account_json(include_str!("../../testing/rsa.pem")));
    let options = FcmOptions {
        endpoint: fake.url.clone(),
        ca_file: fake.ca_file.clone(),
        account_file: path(&file),
        token_endpoint: format!("{}/token", fake.url),
        channel: "messages".into(),
    };
    let clock = ManualClock::new();
    let fcm = Fcm::open("phone", &options, TEST_CLIENT_LIMITS, clock.clone()).unwrap();
    FcmFixture { fake, clock, fcm }
}

impl FcmFixture {
    fn login_count(&self) -> usize {
        self.fake.asked().iter().filter(|asked| asked.path == "/token").count()
    }
}

fn error(status: u16, name: &str, code: &str) -> MockReply {
    let details = json!([{ "@type": "type.googleapis.com/google.firebase.fcm.v1.FcmError", "errorCode": code }]);
    mock_reply(status, json!({ "error": { "code": status, "message": "no", "status": name, "details": details } }))
}

#[tokio::test]
async fn a_notification_has_the_fcm_format() {
    let world =
        start_mock_fcm(grant_access_token, |_| mock_reply(200, json!({ "name": "projects/example/messages/1" }))).await;
    assert_eq!(world.fcm.push(&notice("device:1")).await, Pushed::Accepted);
    let asked = world.fake.asked().remove(1);
    assert_eq!((asked.method.as_str(), asked.path.as_str()), ("POST", "/v1/projects/example/messages:send"));
    assert_eq!(asked.header("authorization"), format!("Bearer ya29.{}", START_TIME.0 / 1000));
    let message = asked.json()["message"].take();
    assert_eq!(message["token"], "device:1");
    assert_eq!(message["notification"], json!({ "title": "Ann \"the\" Smith", "body": "Lunch?\nAt 12 – é" }));
    assert_eq!(message["data"]["conversation"], notice("").conversation.to_string());
    let shown = json!({ "tag": "c-12", "notification_count": 3, "channel_id": "messages" });
    let android = json!({ "priority": "HIGH", "ttl": "3600s", "collapse_key": "c-12", "notification": shown });
    assert_eq!(message["android"], android);
    assert_eq!(message["apns"]["payload"]["aps"], json!({ "badge": 3, "sound": "default", "mutable-content": 1 }));
    let headers = json!({
        "apns-push-type": "alert", "apns-priority": "10", "apns-collapse-id": "c-12",
        "apns-expiration": (START_TIME.0 / 1000 + 3600).to_string(),
    });
    assert_eq!(message["apns"]["headers"], headers);
}

#[tokio::test]
async fn bad_apple_credentials_in_the_project_cause_no_new_login() {
    let world = start_mock_fcm(grant_access_token, |_| error(401, "UNAUTHENTICATED", "THIRD_PARTY_AUTH_ERROR")).await;
    for _ in 0..2 {
        assert!(matches!(world.fcm.push(&notice("device:1")).await, Pushed::Refused { .. }));
        world.clock.advance(Duration::from_secs(120));
    }
    assert_eq!((world.login_count(), world.fake.asked().len()), (1, 3));
}

#[tokio::test]
async fn a_thousand_notifications_share_one_login_until_it_nearly_expires() {
    let world = start_mock_fcm(grant_access_token, |_| mock_reply(200, "{}")).await;
    let notices: Vec<Notification> = (0..50).map(|device| notice(&format!("device:{device}"))).collect();
    for (minutes, logins) in [(0, 1), (58, 1), (1, 2)] {
        world.clock.advance(Duration::from_secs(60 * minutes));
        let said = join_all(notices.iter().map(|notice| world.fcm.push(notice))).await;
        assert!(said.iter().all(|said| *said == Pushed::Accepted));
        assert_eq!(world.login_count(), logins);
    }
}

#[tokio::test]
async fn a_failing_login_is_tried_once_for_all_waiters() {
    let world =
        start_mock_fcm(|_| MockReply::This(503, ("retry-after", "21"), String::new()), |_| mock_reply(200, "{}")).await;
    let notices = [notice("a"), notice("b"), notice("c")];
    let said = join_all(notices.iter().map(|notice| world.fcm.push(notice))).await;
    assert!(said.iter().all(|said| *said == Pushed::Later { after: Duration::from_secs(21) }), "{said:?}");
    assert_eq!(world.fake.asked().len(), 1);
}

#[tokio::test]
async fn fcm_responses_are_classified() {
    let later = |seconds| Some(Pushed::Later { after: Duration::from_secs(seconds) });
    for (status, name, code, pushed) in [
        (404, "NOT_FOUND", "UNREGISTERED", Some(Pushed::Unregistered)),
        (404, "NOT_FOUND", "", None),
        (400, "INVALID_ARGUMENT", "INVALID_ARGUMENT", None),
        (403, "PERMISSION_DENIED", "SENDER_ID_MISMATCH", None),
        (429, "RESOURCE_EXHAUSTED", "QUOTA_EXCEEDED", later(60)),
        (500, "INTERNAL", "INTERNAL", later(10)),
        (503, "UNAVAILABLE", "UNAVAILABLE", later(10)),
    ] {
        let world = start_mock_fcm(grant_access_token, move |_| error(status, name, code)).await;
        match (world.fcm.push(&notice("device:1")).await, pushed) {
            (Pushed::Refused { reason }, None) => assert!(reason.contains(name), "{reason}"),
            (said, expected) => assert_eq!(Some(said), expected, "{status} {code}"),
        }
    }
}

#[tokio::test]
async fn a_malformed_device_token_is_dropped_but_a_garbage_response_drops_nothing() {
    let violation =
        json!([{ "fieldViolations": [{ "field": "message.token", "description": "Invalid registration token" }] }]);
    let malformed = json!({ "error": { "status": "INVALID_ARGUMENT", "message": "no", "details": violation } });
    for (body, is_gone) in
        [(malformed.to_string(), true), ("[1]".into(), false), ("<html>".into(), false), ("".into(), false)]
    {
        let world = start_mock_fcm(grant_access_token, move |_| mock_reply(400, &body)).await;
        let said = world.fcm.push(&notice("device:1")).await;
        assert_eq!(said == Pushed::Unregistered, is_gone, "{said:?}");
        assert!(is_gone || matches!(said, Pushed::Refused { .. }));
    }
}

#[tokio::test]
async fn a_refused_access_token_is_renewed_once_for_all_notifications() {
    let first = format!("Bearer ya29.{}", START_TIME.0 / 1000);
    let world = start_mock_fcm(grant_access_token, move |asked| {
        mock_reply(if asked.header("authorization") == first { 401 } else { 200 }, "{}")
    })
    .await;
    for _ in 0..2 {
        assert!(matches!(world.fcm.push(&notice("device:1")).await, Pushed::Refused { .. }));
    }
    assert_eq!(world.login_count(), 1, "a new token is not renewed");
    world.clock.advance(Duration::from_secs(60));
    assert_eq!(world.fcm.push(&notice("device:1")).await, Pushed::Accepted);
    assert_eq!(world.login_count(), 2);
}

#[tokio::test]
async fn an_account_that_google_does_not_know_is_reported() {
    let unknown = |_: &RecordedRequest| {
        mock_reply(400, json!({ "error": "invalid_grant", "error_description": "Invalid JWT Signature." }))
    };
    let world = start_mock_fcm(unknown, |_| mock_reply(200, "{}")).await;
    let said = world.fcm.push(&notice("device:1")).await;
    assert!(matches!(&said, Pushed::Refused { reason } if reason.contains("invalid_grant")), "{said:?}");
}

#[test]
fn an_invalid_account_file_is_refused_without_being_shown() {
    let (good, ca) = (service_account_json(include_str!("../../testing/rsa.pem")), temporary_ca_file());
    for (text, why) in [
        (good.clone(), ""),
        (good.replace("\"example\"", "\"../x\""), "project_id"),
        (good.replace("client_email", "mail"), "not a service account file"),
        (good.replace(GOOGLE_TOKEN_URL, "http://example.com"), "token_uri"),
        (service_account_json("hush"), "private_key"),
        ("hush".into(), "not a service account file"),
    ] {
        let file = secret_file(&text);
        let options = FcmOptions { account_file: path(&file), ca_file: path(&ca), ..FcmOptions::default() };
        match Fcm::open("phone", &options, TEST_CLIENT_LIMITS, ManualClock::new()).map(drop) {
            Ok(()) => assert_eq!(why, "", "{text}"),
            Err(error) => {
                assert_eq!(error.key, "push.providers.phone.account_file");
                assert!(!why.is_empty() && error.why.contains(why) && !error.why.contains("hush"), "{error}");
            }
        }
    }
}

#[tokio::test]
async fn a_ring_is_an_urgent_data_message_that_does_not_collapse() {
    let world = start_mock_fcm(grant_access_token, |_| mock_reply(200, json!({}))).await;
    let notice = Notification { keep_secs: 60, ..notice("device:1") };
    assert_eq!(world.fcm.ring(&notice, RING).await.outcome, Pushed::Accepted);
    assert_eq!(world.fcm.end_ring(&notice).await.outcome, Pushed::Accepted);
    for (at, kind, priority) in [(1, "ring", "HIGH"), (2, "ring_end", "NORMAL")] {
        let message = world.fake.asked()[at].json()["message"].take();
        assert_eq!(message["android"], json!({ "priority": priority, "ttl": "60s" }));
        assert!(message["data"]["type"] == kind && message["notification"].is_null(), "{message}");
        assert!(message["data"].as_object().unwrap().values().all(Value::is_string), "{message}");
    }
}
