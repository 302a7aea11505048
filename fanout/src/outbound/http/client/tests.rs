use reqwest::{Method, Url};
use skein_test_support::wait_for;

use super::*;
use crate::outbound::testing::{ManualClock, MockReply, MockServer, TEST_CLIENT_LIMITS, mock_reply};

fn caller(fake: &MockServer, bounds: Bounds) -> Caller {
    Caller::open("phone", &fake.ca_file, Http::Any, bounds, ManualClock::new()).unwrap()
}

fn get(fake: &MockServer) -> Request {
    Request::new(Method::GET, Url::parse(&fake.url).unwrap())
}

/// Returns a mock server and a client with a short timeout. The server answers every request after the first with the
/// reply `then`. The client is already connected, so that a test's outcome depends on the server, not on how busy this
/// machine is.
async fn connected_server_and_client(then: MockReply) -> (MockServer, Caller) {
    let is_first = AtomicBool::new(true);
    let fake =
        MockServer::start(
            move |_| if is_first.swap(false, Ordering::Relaxed) { mock_reply(200, "") } else { then.clone() },
        )
        .await;
    let caller = caller(&fake, TEST_CLIENT_LIMITS);
    caller.ask(get(&fake)).await.unwrap();
    (fake, caller)
}

#[tokio::test]
async fn a_request_to_a_silent_server_times_out() {
    let (fake, caller) = connected_server_and_client(MockReply::Nothing).await;
    let skip_to_timeout = async {
        wait_for("the request", async || fake.asked().len() == 2).await;
        tokio::time::pause();
    };
    let (said, ()) = tokio::join!(caller.ask(get(&fake)), skip_to_timeout);
    assert!(matches!(said, Err(Pushed::Later { .. })), "{said:?}");
    assert_eq!(fake.asked().len(), 2);
}

#[tokio::test]
async fn reading_an_endless_response_is_bounded() {
    for say in [MockReply::Endless(200), MockReply::Stuck(200)] {
        let (fake, mut caller) = connected_server_and_client(say).await;
        caller.bounds.within = Duration::from_millis(500);
        // On a busy machine, the time limit can pass before the body begins.
        let ask = async || caller.ask(get(&fake)).await.ok().filter(|answer| answer.body.len() >= 4096);
        let answer = wait_for("a response with the start of its body", ask).await;
        assert_eq!(answer.status, 200);
        assert!((4096..=TEST_CLIENT_LIMITS.answer_bytes).contains(&answer.body.len()), "{}", answer.body.len());
    }
}

#[tokio::test]
async fn a_non_http_response_is_a_temporary_failure() {
    let fake = MockServer::babbling(b"\x00\x01 who is there?\r\n\r\n").await;
    assert!(matches!(caller(&fake, TEST_CLIENT_LIMITS).ask(get(&fake)).await, Err(Pushed::Later { .. })));
}

#[tokio::test]
async fn an_untrusted_server_is_sent_nothing() {
    let (fake, other) =
        (MockServer::start(|_| mock_reply(200, "")).await, MockServer::start(|_| mock_reply(200, "")).await);
    let said = caller(&other, TEST_CLIENT_LIMITS).ask(get(&fake)).await;
    assert!(matches!(said, Err(Pushed::Later { .. })), "{said:?}");
    assert!(fake.asked().is_empty());
}

#[tokio::test]
async fn redirects_are_not_followed() {
    let other = MockServer::start(|_| mock_reply(200, "")).await;
    let to: &'static str = other.url.clone().leak();
    let fake = MockServer::start(move |_| MockReply::This(307, ("location", to), String::new())).await;
    let answer = caller(&fake, TEST_CLIENT_LIMITS).ask(get(&fake)).await.unwrap();
    assert!(matches!(answer.outcome_from_status(), Pushed::Refused { reason } if reason == "answered 307:"));
    assert!(other.asked().is_empty());
}

#[tokio::test]
async fn a_request_over_the_concurrency_limit_times_out_and_blocks_no_other_server() {
    let fake = MockServer::start(|_| mock_reply(200, "")).await;
    let within = Duration::from_millis(100);
    let mut caller = caller(&fake, Bounds { requests: 1, within, ..TEST_CLIENT_LIMITS });
    let turn = caller.turns.acquire().await.unwrap();
    assert!(matches!(caller.ask(get(&fake)).await, Err(Pushed::Later { .. })));
    assert!(fake.asked().is_empty());
    drop(turn);
    caller.bounds.within = TEST_CLIENT_LIMITS.within;
    let _turn = caller.turns.acquire().await.unwrap();
    assert!(caller.another("another").ask(get(&fake)).await.is_ok());
}

#[tokio::test]
async fn an_oversized_request_is_not_sent() {
    let fake = MockServer::start(|_| mock_reply(200, "")).await;
    let mut request = get(&fake);
    *request.body_mut() = Some(vec![b'x'; TEST_CLIENT_LIMITS.request_bytes + 1].into());
    assert!(matches!(caller(&fake, TEST_CLIENT_LIMITS).ask(request).await, Err(Pushed::Refused { .. })));
    assert!(fake.asked().is_empty());
}

#[test]
fn a_file_without_certificates_is_reported() {
    for (file, why) in [("/nonexistent/ca.pem", "cannot read"), ("/dev/null", "contains no certificate")] {
        let error =
            Caller::open("phone", Path::new(file), Http::Any, TEST_CLIENT_LIMITS, ManualClock::new()).err().unwrap();
        assert!(error.contains(why) && error.contains(file), "{error}");
    }
}
