use futures::StreamExt;
use futures::stream::FuturesUnordered;
use logstore::id::ConversationId;
use p256::pkcs8::{DecodePrivateKey, LineEnding};
use skein_test_support::within_timeout;

use super::*;
use crate::outbound::testing::{
    ManualClock, MockReply, MockServer, RING, TEST_CLIENT_LIMITS, mock_reply, notice, path, secret_file,
};

const HOUR: Duration = Duration::from_secs(3600);

/// A subscription with the keys of the example in RFC 8291.
pub(super) fn subscription_json(endpoint: &str) -> String {
    let key = "BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4";
    let keys = json!({ "p256dh": key, "auth": "BTBZMqHH6r4Tts7J_aSIgg" });
    json!({ "endpoint": endpoint, "expirationTime": null, "keys": keys }).to_string()
}

fn open_with(
    key: &str,
    clock: Arc<ManualClock>,
    edit: impl FnOnce(&mut WebPushOptions),
) -> Result<WebPush, SetupError> {
    let key = secret_file(key);
    let mut options =
        WebPushOptions { key_file: path(&key), subject: "mailto:ops@example.org".into(), ..WebPushOptions::default() };
    edit(&mut options);
    WebPush::open("web", &options, TEST_CLIENT_LIMITS, clock)
}

/// A provider that lists these services.
fn open_for(services: &[&MockServer], clock: Arc<ManualClock>) -> WebPush {
    let roots: String = services.iter().map(|service| std::fs::read_to_string(&service.ca_file).unwrap()).collect();
    let (roots, hosts) = (secret_file(&roots), services.iter().map(|service| service.url.clone()).collect());
    open_with(&generate_web_push_key(), clock, |options| (options.hosts, options.ca_file) = (hosts, path(&roots)))
        .unwrap()
}

fn notice_at(service: &MockServer, id: &str) -> Notification {
    notice(&subscription_json(&format!("{}/push/{id}", service.url)))
}

#[tokio::test]
async fn any_notification_fits_and_has_one_topic_for_each_conversation() {
    let service = MockServer::start(|_| mock_reply(201, "")).await;
    let provider = open_for(&[&service], ManualClock::new());
    let long = Notification { body: "é\"".repeat(4000), extra: "\"".repeat(1024), ..notice_at(&service, "a") };
    let elsewhere = Notification { conversation: ConversationId::group(13), ..notice_at(&service, "a") };
    for notice in [long, notice_at(&service, "a"), elsewhere] {
        assert_eq!(provider.push(&notice).await, Pushed::Accepted);
    }
    let asked = service.asked();
    assert!(asked.iter().all(|request| request.body.len() <= 4096 && request.header("ttl") == "3600"));
    let topics: Vec<&str> = asked.iter().map(|request| request.header("topic")).collect();
    assert!(topics[0].len() == 32 && topics[0] == topics[1] && topics[1] != topics[2], "{topics:?}");
    assert_ne!(asked[1].body[..16], asked[2].body[..16], "the salt is repeated");
}

#[tokio::test]
async fn a_token_is_reused_for_an_hour_and_renewed_long_before_it_expires() {
    let (service, clock) = (MockServer::start(|_| mock_reply(201, "")).await, ManualClock::new());
    let provider = open_for(&[&service], clock.clone());
    for hours in [0, 1, 2] {
        clock.advance(hours * HOUR);
        provider.push(&notice_at(&service, "a")).await;
    }
    let asked = service.asked();
    let tokens: Vec<&str> = asked.iter().map(|request| request.header("authorization")).collect();
    assert!(tokens[0] == tokens[1] && tokens[1] != tokens[2]);
}

#[tokio::test]
async fn only_a_subscription_that_is_gone_is_unregistered() {
    let status_in_path = |path: &str| path[path.len() - 3..].parse().unwrap();
    let service = MockServer::start(move |asked| mock_reply(status_in_path(&asked.path), &asked.path)).await;
    let provider = open_for(&[&service], ManualClock::new());
    let outcome = async |status: u16| provider.push(&notice_at(&service, &format!("secret-id-{status}"))).await;
    assert_eq!([outcome(404).await, outcome(410).await], [Pushed::Unregistered, Pushed::Unregistered]);
    for status in [406, 429, 503] {
        assert!(matches!(outcome(status).await, Pushed::Later { .. }), "{status}");
    }
    for status in [301, 400, 401, 403, 413] {
        let Pushed::Refused { reason } = outcome(status).await else { panic!("{status} is not refused") };
        assert!(reason.contains(&status.to_string()) && !reason.contains("secret-id"), "{reason}");
    }
}

#[tokio::test]
async fn a_private_service_is_called_only_if_it_is_listed() {
    let listed = MockServer::start(|_| mock_reply(201, "")).await;
    let other = MockServer::start(|_| mock_reply(201, "")).await;
    let provider = open_for(&[&listed], ManualClock::new());
    assert!(provider.normalize_token(&notice_at(&listed, "a").target.token).is_ok());
    assert!(provider.normalize_token(&subscription_json("https://push.example.net/a")).is_ok());
    for endpoint in
        [other.url.clone(), other.url.replace("127.0.0.1", "localhost"), listed.url.replace("https", "http")]
    {
        let token = subscription_json(&endpoint);
        assert!(provider.normalize_token(&token).unwrap_err().contains("`hosts`"), "{endpoint}");
        assert!(matches!(provider.push(&notice(&token)).await, Pushed::Refused { .. }), "{endpoint}");
    }
    assert!(other.asked().is_empty() && listed.asked().is_empty());
}

#[tokio::test]
async fn a_silent_service_holds_only_its_own_share_of_the_notifications() {
    let silent = MockServer::start(|_| MockReply::Nothing).await;
    let sound = MockServer::start(|_| mock_reply(201, "")).await;
    let provider = open_for(&[&silent, &sound], ManualClock::new());
    let (share, notice) = (TEST_CLIENT_LIMITS.requests / HOST_REQUESTS_DIVISOR, notice_at(&silent, "a"));
    let mut attempts: FuturesUnordered<_> = (0..share + 100).map(|_| provider.attempt(&notice)).collect();
    for _ in 0..100 {
        let attempt = within_timeout("a postponed notification", attempts.next()).await.unwrap();
        assert!(attempt.is_device_throttled && matches!(attempt.outcome, Pushed::Later { .. }), "{attempt:?}");
    }
    assert_eq!(provider.push(&notice_at(&sound, "b")).await, Pushed::Accepted);
    assert!(silent.asked().len() <= share);
}

#[test]
fn a_malformed_subscription_is_refused_with_its_cause() {
    let good = subscription_json("https://push.example.net/a");
    for (token, cause) in [
        ("https://push.example.net/a".to_owned(), "subscription's JSON"),
        (subscription_json("nowhere"), "endpoint"),
        (subscription_json("https://me:secret@push.example.net/a"), "password"),
        (good.replace("BCVx", "BCVy"), "keys.p256dh"),
        (good.replace("BTBZ", ""), "keys.auth"),
    ] {
        assert!(Subscription::parse(&token).err().unwrap().contains(cause), "{token}");
    }
}

#[test]
fn a_subscription_is_stored_in_one_form_however_its_client_wrote_it() {
    let plain = subscription_json("https://push.example.net/a");
    let other = plain.replace("J_aSIgg", "J/aSIgg==").replace("push.", "PUSH.").replace(',', ", ");
    let stored = Subscription::parse(&plain).unwrap().to_json();
    for token in [&other, &stored] {
        assert_eq!(Subscription::parse(token).unwrap().to_json(), stored);
    }
}

#[test]
fn a_key_is_read_in_each_form_that_common_tools_write() {
    let pkcs8 = generate_web_push_key();
    let key = p256::SecretKey::from_pkcs8_pem(&pkcs8).unwrap();
    let parameters = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
    let sec1 = format!("{parameters}{}", key.to_sec1_pem(LineEnding::CRLF).unwrap().as_str());
    let public_key = |text: &str| open_with(text, ManualClock::new(), |_| ()).unwrap().public_key().unwrap();
    assert_eq!(public_key(&pkcs8).len(), 65);
    for text in [sec1, format!("\u{feff}{}\r\n", URL_SAFE_NO_PAD.encode(key.to_bytes()))] {
        assert_eq!(public_key(&text), public_key(&pkcs8));
    }
}

#[test]
fn a_bad_setting_is_refused_with_its_key() {
    let key = generate_web_push_key();
    let refused =
        |key: &str, edit: &dyn Fn(&mut WebPushOptions)| open_with(key, ManualClock::new(), edit).err().unwrap().key;
    assert_eq!(refused("not a key", &|_| ()), "push.providers.web.key_file");
    assert_eq!(refused(&key, &|options| options.ca_file = "ca.pem".into()), "push.providers.web.ca_file");
    for subject in ["", "ops@example.org", "mailto: <ops@example.org>", "http://example.org"] {
        assert_eq!(refused(&key, &|options| options.subject = subject.into()), "push.providers.web.subject");
    }
    for host in ["", "*.example.org", "push.example.org/path", "ftp://push", "me@push"] {
        assert_eq!(refused(&key, &|options| options.hosts = vec![host.into()]), "push.providers.web.hosts");
    }
}

#[tokio::test]
async fn the_end_of_a_ring_replaces_it_and_no_notification() {
    let service = MockServer::start(|_| mock_reply(201, "")).await;
    let (provider, notice) =
        (open_for(&[&service], ManualClock::new()), Notification { keep_secs: 60, ..notice_at(&service, "a") });
    provider.ring(&notice, RING).await;
    provider.end_ring(&notice).await;
    provider.push(&notice).await;
    let asked = service.asked();
    assert_eq!([asked[0].header("ttl"), asked[0].header("urgency")], ["60", "high"]);
    assert!(
        asked[0].header("topic") == asked[1].header("topic") && asked[1].header("topic") != asked[2].header("topic")
    );
}
