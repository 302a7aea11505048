//! `skein token mint`: issues an access token without a password.

use std::time::Duration;

use anyhow::anyhow;
use clap::Args as ClapArgs;

use super::TOKEN_LIFETIME;
use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::Failure;
use crate::common::output::{Format, GlobalOptions, Printer};
use crate::common::time::now_ms;

/// Arguments of `skein token mint`.
#[derive(ClapArgs)]
pub struct Args {
    /// The user's name, or external/EXTERNAL_ID
    #[arg(value_name = "NAME")]
    name: String,
    /// Token lifetime: at least 1s, at most the node's auth.refresh_token_lifetime [default: 24h]
    #[arg(long, value_name = "TIME", value_parser = parse_lifetime)]
    lifetime: Option<Duration>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Allowance for clock skew and for truncation to whole seconds, when checking whether the server issued a token with a
/// shorter lifetime than requested.
const CLOCK_SKEW_ALLOWANCE_MS: u64 = 120_000;

fn parse_lifetime(text: &str) -> Result<Duration, String> {
    let time = crate::common::args::duration(text)?;
    if time < Duration::from_secs(1) { Err("the token lifetime must be at least 1s".into()) } else { Ok(time) }
}

/// Runs `skein token mint`.
pub async fn run(args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let (connection, _) = connect(&args.admin, globals).await?;
    let asked = args.lifetime.unwrap_or(TOKEN_LIFETIME);
    let minted = match args.name.strip_prefix("external/") {
        Some(id) => connection.mint_tokens_by_external_id(&[id.to_owned()], asked).await?,
        None => connection.mint_tokens(std::slice::from_ref(&args.name), asked).await?,
    };
    let tokens = minted.first().ok_or_else(|| anyhow!("the server returned no token"))?;
    let given_ms = tokens.access_expires.0.saturating_sub(now_ms());
    if given_ms + CLOCK_SKEW_ALLOWANCE_MS < asked.as_millis() as u64 {
        let given = humantime::format_duration(Duration::from_secs(given_ms / 1000));
        eprintln!("skein: the requested lifetime exceeds the server's limit; this token is valid for {given}");
    }
    match printer.format() {
        Format::Json => printer.line(
            &serde_json::json!({
                "name": tokens.user.name,
                "user": tokens.user.id.to_string(),
                "token": tokens.access_token,
                "expires_at_ms": tokens.access_expires.0,
            })
            .to_string(),
        )?,
        _ => printer.line(&tokens.access_token)?,
    }
    printer.flush()
}
