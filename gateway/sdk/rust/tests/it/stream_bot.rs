//! Runs the example bot with real programs.

use skein_client::Event;
use skein_client::StreamState::{Finished, Interrupted, Open};
use skein_test_support::within_timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::harness::{Server, TestBot, post};

#[path = "../../examples/stream_bot/bot.rs"]
mod example;

/// Behaves as its input says. `split` stops within a character until the file `$0` exists.
const SCRIPT: &str = r#"read -r input; case "$input" in
    split) printf 'a\345\214'; until [ -e "$0" ]; do sleep 0.05; done; printf '\227\377b\345' ;;
    quiet) ;;
    fail) printf half; exit 3 ;;
    flood) exec yes 北北 ;;
    *) printf 'got %s' "$input" ;;
esac"#;

#[tokio::test(flavor = "multi_thread")]
async fn the_bot_streams_the_output_of_slow_quiet_failing_and_endless_programs() {
    let server = Server::start_with(|config| config.limits.text_bytes = 250).await;
    let (bot, go_on) = (server.create_bot().await, server.store_path("go on"));
    let mut alice = server.start_device("alice").await;
    let ask = async |text: &str| (bot.chat, post(&bot.owner, bot.chat, &[text]).await.next());
    let running = start(&server, &bot, "sh", &["-c", SCRIPT, go_on.to_str().unwrap()]).await;

    let answer = ask("split").await;
    alice.wait_for_stream(answer, Open, "a").await;
    std::fs::write(go_on, "").unwrap();
    alice.wait_for_stream(answer, Finished, "a北\u{fffd}b\u{fffd}").await;
    let cut_off = format!("{}北\n[the output is too long for one message]", "北北\n".repeat(21));
    for (question, state, text) in [
        ("$(echo hi); exit 1", Finished, "got $(echo hi); exit 1"),
        ("quiet", Finished, "[no output]"),
        ("fail", Interrupted, "half\n[the program failed with exit status: 3]"),
        ("flood", Interrupted, &cut_off),
    ] {
        alice.wait_for_stream(ask(question).await, state, text).await;
    }

    drop(running);
    let running = start(&server, &bot, "/no/such/program", &[]).await;
    let missing = "[cannot start the program: No such file or directory (os error 2)]";
    alice.wait_for_stream(ask("hello").await, Interrupted, missing).await;
    drop(running);
    alice.stop().await;
    server.stop().await;
}

async fn start(server: &Server, bot: &TestBot, path: &str, arguments: &[&str]) -> AbortOnDropHandle<()> {
    let program = example::Program { path: path.into(), arguments: arguments.iter().map(|&one| one.into()).collect() };
    let mut session = example::connect(&server.address, bot.key.clone()).await.unwrap();
    while within_timeout("the bot to catch up", session.next()).await.unwrap() != Event::CaughtUp {}
    AbortOnDropHandle::new(tokio::spawn(async {
        let Err(error) = example::answer_messages(session, program).await;
        panic!("the bot has stopped: {error}");
    }))
}
