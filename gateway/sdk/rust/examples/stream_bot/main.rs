//! A bot that answers each text message in a 1:1 conversation with the output of a program, as the program prints it.
//!
//! The command line fixes the program and its arguments. The message is only its standard input, so do not name a
//! program that executes its input, such as a shell. The bot needs an API key with the scopes `read` and `send`.
//!
//! ```sh
//! SKEIN_TOKEN=skbot_... cargo run -p skein-client --example stream_bot -- 127.0.0.1:7400 vmstat 1 10
//! ```

use std::process::ExitCode;

mod bot;

#[tokio::main]
async fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let (Some(server), Some(path), Ok(api_key)) = (arguments.next(), arguments.next(), std::env::var("SKEIN_TOKEN"))
    else {
        eprintln!("usage: SKEIN_TOKEN=API_KEY stream_bot SERVER PROGRAM [ARGUMENT...]");
        return ExitCode::FAILURE;
    };
    let program = bot::Program { path, arguments: arguments.collect() };
    let ended = async { bot::answer_messages(bot::connect(&server, api_key).await?, program).await };
    let Err(error) = ended.await;
    eprintln!("{error}");
    ExitCode::FAILURE
}
