//! `skein register`, `login`, `logout`, `whoami`, `list_profiles`.

use std::io::{self, IsTerminal, Read};
use std::path::PathBuf;

use anyhow::{Context, anyhow};
use clap::Args;
use gateway::client::{Connection, Error, MessageClock, SignOut, Tokens};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use serde::Serialize;
use skein_input::{Lines, Text};

use super::identity::{Identity, explicit_profile_name};
use crate::common::connect::{connect_options, server_of, trusted_ca_path};
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::profile::{Profile, Profiles};

/// Maximum line length; longer than any password or token that a server accepts.
const LINE_BYTES_MAX: usize = 64 << 10;

/// Command-line arguments for the account name and password.
#[derive(Args, Debug)]
pub struct SignIn {
    /// The account's name
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Read the password from standard input [default: SKEIN_PASSWORD, or else a prompt]
    #[arg(long)]
    pub password_stdin: bool,
}

/// Arguments of `skein login`: a name and password, or a token from an external issuer.
#[derive(Args, Debug)]
pub struct Login {
    /// The account's name
    #[arg(value_name = "NAME", required_unless_present = "external_token_stdin")]
    name: Option<String>,
    /// Read the password from standard input [default: SKEIN_PASSWORD, or else a prompt]
    #[arg(long)]
    password_stdin: bool,
    /// Sign in with a JWT from a trusted issuer, read from standard input
    #[arg(long, conflicts_with_all = ["name", "password_stdin"])]
    external_token_stdin: bool,
}

/// Arguments of `skein register`: a name, a password and an optional invite code.
#[derive(Args, Debug)]
pub struct Register {
    #[command(flatten)]
    sign_in: SignIn,
    /// Invite code, if the server requires one
    #[arg(long, value_name = "CODE", default_value = "")]
    invite: String,
}

#[derive(Serialize)]
struct SignedInRow {
    name: String,
    user: String,
    profile: String,
    server: String,
    expires_at: String,
}

impl Row for SignedInRow {
    const COLUMNS: &'static [&'static str] = &["name", "user", "profile", "server", "expires at"];

    fn cells(&self) -> Vec<String> {
        [&self.name, &self.user, &self.profile, &self.server, &self.expires_at].map(String::clone).into()
    }
}

/// Creates an account and signs in.
pub async fn register(args: Register, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let Register { sign_in: args, invite } = args;
    let password = read_password(&args, true).await?.text;
    let place = SignInTarget::from_globals(globals)?;
    let connection = place.connect().await?;
    let tokens = connection.register_invited(&args.name, &password, &invite, MessageClock::default().id()).await?;
    place.save_signed_in_profile(&tokens, printer)
}

/// Signs in.
pub async fn login(args: Login, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    if args.external_token_stdin {
        let token = read_credential_line(io::stdin().lock())?.text;
        let place = SignInTarget::from_globals(globals)?;
        let tokens = place.connect().await?.login_external(token.trim()).await?;
        return place.save_signed_in_profile(&tokens, printer);
    }
    let args = SignIn { name: args.name.unwrap_or_default(), password_stdin: args.password_stdin };
    let password = read_password(&args, false).await?;
    let place = SignInTarget::from_globals(globals)?;
    let connection = place.connect().await?;
    let tokens = match connection.login(&args.name, &password.text).await {
        // Retry with the byte order mark, because earlier releases treated the mark at the start of a password file as
        // part of the password.
        Err(Error::Refused(refusal)) if password.had_bom && refusal.code() == Some(fanout::Code::BadCredentials) => {
            connection.login(&args.name, &format!("\u{feff}{}", password.text)).await?
        }
        tokens => tokens?,
    };
    place.save_signed_in_profile(&tokens, printer)
}

/// Ends a profile's session and deletes the profile. While the server is unreachable, the profile stays, unless
/// `forget` is set: without it, the session could not be ended later.
pub async fn logout(forget: bool, globals: &GlobalOptions) -> Result<(), Failure> {
    let profiles = Profiles::of_this_user()?;
    let name = match explicit_profile_name(globals) {
        Some(name) => name,
        None => profiles.current()?.ok_or_else(|| anyhow!("nobody is signed in"))?,
    };
    let ended = end_session(globals, &name).await;
    if !forget && let Err(Failure::Unreachable(why)) = ended {
        return Err(Failure::Unreachable(
            why.context(format!("profile {name} stays signed in; repeat this later, or add --forget")),
        ));
    }
    if !profiles.remove(&name)? {
        return Err(anyhow!("there is no profile {name:?}").into());
    }
    match ended {
        Ok(()) => eprintln!("profile {name} was removed"),
        Err(why) => {
            eprintln!(
                "profile {name} was removed, but its session could not be ended on the server: {}",
                why.into_message()
            )
        }
    }
    Ok(())
}

async fn end_session(globals: &GlobalOptions, profile: &str) -> Result<(), Failure> {
    let signed = Identity::from_profile(globals, Some(profile.to_owned()))?.connect().await?;
    Ok(signed.connection.sign_out(SignOut::Current).await?)
}

/// Asks the server who is signed in.
pub async fn whoami(globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let identity = Identity::of(globals)?;
    let signed = identity.connect().await?;
    let profile = identity.saved.as_ref().map_or_else(String::new, |saved| saved.name.clone());
    let expires_at = match &identity.saved {
        Some(saved) => saved
            .profiles
            .load(&saved.name)?
            .map_or_else(String::new, |p| crate::common::time::time(p.access_expires_ms)),
        None => String::new(),
    };
    let user = signed.welcome.user;
    printer.one(&SignedInRow {
        name: user.name,
        user: user.id.to_string(),
        profile,
        server: identity.server,
        expires_at,
    })
}

/// The server to sign in to, and the profile store in which the new session is saved.
struct SignInTarget {
    server: String,
    options: gateway::client::Options,
    /// The file of trusted certificates, as a path that works from any directory.
    ca: Option<PathBuf>,
    profiles: Profiles,
    globals: GlobalOptions,
}

impl SignInTarget {
    fn from_globals(globals: &GlobalOptions) -> Result<SignInTarget, Failure> {
        let profiles = Profiles::of_this_user()?;
        // If the chosen profile already exists, sign in to that profile's server.
        let known = match explicit_profile_name(globals) {
            Some(name) => profiles.load(&name).unwrap_or_default(),
            None => None,
        };
        let server = server_of(globals, known.as_ref());
        let options = connect_options(globals, known.as_ref())?;
        let ca = trusted_ca_path(globals, known.as_ref()).map(std::path::absolute).transpose()?;
        Ok(SignInTarget { server, options, ca, profiles: profiles.for_new_sign_ins(), globals: globals.clone() })
    }

    async fn connect(&self) -> Result<Connection, Failure> {
        Ok(Connection::connect(&self.server, self.options.clone()).await?.0)
    }

    fn save_signed_in_profile(&self, tokens: &Tokens, printer: &mut Printer) -> Result<(), Failure> {
        let name = explicit_profile_name(&self.globals).unwrap_or_else(|| tokens.user.name.clone());
        let known = self.profiles.load(&name).unwrap_or_default();
        if known.as_ref().is_none_or(|known| known.user != tokens.user.id.0) {
            self.profiles.remove_store(&name)?;
        }
        let same = known.filter(|known| known.user == tokens.user.id.0 && known.server == self.server);
        if same.is_none() {
            self.profiles.forget_progress(&name)?;
        }
        let device = same.map_or_else(|| format!("cli-{:016x}", rand::random::<u64>()), |known| known.device);
        let mut profile = Profile {
            server: self.server.clone(),
            name: String::new(),
            user: 0,
            access_token: String::new(),
            refresh_token: String::new(),
            access_expires_ms: 0,
            device,
            tls: self.options.tls.is_some(),
            ca: self.ca.clone(),
        };
        profile.set_tokens(tokens);
        self.profiles.save(&name, &profile)?;
        self.profiles.set_current(&name)?;
        eprintln!("signed in as {}; saved as profile {name}, which is now the default", profile.name);
        printer.one(&SignedInRow {
            name: profile.name,
            user: profile.user.to_string(),
            profile: name,
            server: profile.server,
            expires_at: crate::common::time::time(profile.access_expires_ms),
        })
    }
}

#[derive(Serialize)]
struct ProfileRow {
    profile: String,
    current: bool,
    name: String,
    server: String,
}

impl Row for ProfileRow {
    const COLUMNS: &'static [&'static str] = &["profile", "current", "name", "server"];

    fn cells(&self) -> Vec<String> {
        let current = if self.current { "yes" } else { "" };
        vec![self.profile.clone(), current.into(), self.name.clone(), self.server.clone()]
    }
}

/// Lists profiles, optionally making one the default first.
pub fn list_profiles(default: Option<String>, printer: &mut Printer) -> Result<(), Failure> {
    let profiles = Profiles::of_this_user()?;
    if let Some(name) = default {
        profiles.load(&name)?.ok_or_else(|| anyhow!("there is no profile {name:?}"))?;
        profiles.set_current(&name)?;
    }
    let current = profiles.current()?;
    let mut rows = Vec::new();
    for (profile, content) in profiles.list()? {
        let current = current.as_deref() == Some(profile.as_str());
        rows.push(ProfileRow { profile, current, name: content.name, server: content.server });
    }
    printer.list(&rows)
}

/// A password or a token.
struct Credential {
    text: String,
    /// Whether a UTF-8 byte order mark was removed from the start of the password or token.
    had_bom: bool,
}

/// Reads the password to set for the account `name`, as `skein register` does.
pub(in crate::cli) async fn read_new_password(name: &str, password_stdin: bool) -> Result<String, Failure> {
    Ok(read_password(&SignIn { name: name.to_owned(), password_stdin }, true).await?.text)
}

async fn read_password(args: &SignIn, is_new: bool) -> Result<Credential, Failure> {
    if args.password_stdin {
        return Ok(read_credential_line(io::stdin().lock())?);
    }
    if let Ok(password) = std::env::var("SKEIN_PASSWORD") {
        let text = password.strip_prefix('\u{feff}').unwrap_or(&password);
        return Ok(Credential { text: text.to_owned(), had_bom: text != password });
    }
    if !io::stdin().is_terminal() {
        return Err(anyhow!(
            "no password given: set SKEIN_PASSWORD, or pipe it to standard input with --password-stdin"
        )
        .into());
    }
    let first = prompt_hidden(&format!("Password for {}: ", args.name)).await?;
    if is_new && prompt_hidden("Again: ").await? != first {
        return Err(anyhow!("the two passwords differ").into());
    }
    Ok(Credential { text: first, had_bom: false })
}

/// Reads the first line, without its line ending.
fn read_credential_line(input: impl Read) -> anyhow::Result<Credential> {
    let read = || -> io::Result<Credential> {
        let text = Text::new(input, u64::MAX)?;
        let had_bom = text.has_utf8_bom();
        let mut lines = Lines::keeping_empty_lines(text, LINE_BYTES_MAX);
        lines.advance()?;
        Ok(Credential { text: lines.text()?.trim_end_matches('\r').to_owned(), had_bom })
    };
    read().context("cannot read the first line of standard input")
}

/// Prompts on the terminal, with echo off.
async fn prompt_hidden(question: &str) -> Result<String, Failure> {
    eprint!("{question}");
    let _hidden = EchoOffGuard::disable_echo();
    let typed = tokio::select! {
        typed = tokio::task::spawn_blocking(|| read_credential_line(io::stdin().lock())) => typed??,
        _ = tokio::signal::ctrl_c() => {
            drop(_hidden);
            eprintln!();
            // The blocking read cannot be cancelled, so exit with the shell's code for an interrupted command.
            std::process::exit(130);
        }
    };
    eprintln!();
    Ok(typed.text)
}

/// Guard that turns terminal echo off until it is dropped.
struct EchoOffGuard {
    before: Option<Termios>,
}

impl EchoOffGuard {
    fn disable_echo() -> EchoOffGuard {
        let before = tcgetattr(io::stdin()).ok();
        if let Some(mut modes) = before.clone() {
            modes.local_modes.remove(LocalModes::ECHO);
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, &modes);
        }
        EchoOffGuard { before }
    }
}

impl Drop for EchoOffGuard {
    fn drop(&mut self) {
        if let Some(before) = &self.before {
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piped_password_is_its_first_line_without_the_line_end() {
        assert_eq!(read_credential_line(&b"secret word\r\nmore"[..]).unwrap().text, "secret word");
        assert_eq!(read_credential_line(&b" spaces stay "[..]).unwrap().text, " spaces stay ");
        assert_eq!(read_credential_line(&b"\xef\xbb\xbfsecret\r\n"[..]).unwrap().text, "secret");
        assert_eq!(read_credential_line(&b"\xff\xfep\0w\0\r\0\n\0"[..]).unwrap().text, "pw");
        assert!(read_credential_line(io::repeat(b'x')).is_err());
        assert!(read_credential_line(&b"\xff\xfe\n"[..]).is_err());
    }
}
