//! Chooses the server to connect to, and the TLS options.

use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use gateway::client::{Options, Tls};
use parking_lot::Mutex;
use skein_client::ipconf;

use super::exit::Failure;
use super::output::GlobalOptions;
use super::profile::{Profile, Profiles};

/// Default server address.
pub const DEFAULT_SERVER: &str = "127.0.0.1:7400";
/// How long each address of a host name is tried.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the server address: from the options, else the profile, else the default. For a URL, also loads the gateways
/// that earlier commands found through it.
pub fn server_of(globals: &GlobalOptions, profile: Option<&Profile>) -> String {
    let named = globals.server.clone().filter(|server| !server.is_empty());
    let server =
        named.or_else(|| profile.map(|profile| profile.server.clone())).unwrap_or_else(|| DEFAULT_SERVER.into());
    // Cache the gateway list in the profile directory. If that directory is unusable, the command still works as long
    // as the URL responds.
    if ipconf::is_url(&server)
        && let Ok(file) = Profiles::of_this_user().and_then(|profiles| profiles.gateway_cache_path())
    {
        ipconf::remember_in(&file);
    }
    server
}

/// Returns the CA file to trust, if one is set.
pub fn trusted_ca_path(globals: &GlobalOptions, profile: Option<&Profile>) -> Option<PathBuf> {
    globals.ca.clone().or_else(|| profile.and_then(|profile| profile.ca.clone()))
}

/// Builds the connection options.
pub fn connect_options(globals: &GlobalOptions, profile: Option<&Profile>) -> Result<Options, Failure> {
    let ca = trusted_ca_path(globals, profile);
    let wants_tls = globals.tls || profile.is_some_and(|profile| profile.tls);
    let tls = match (ca, wants_tls) {
        (Some(file), _) => Some(with_roots_in(&file, Tls::with_pem_roots)),
        (None, true) => Some(Tls::with_system_roots()),
        (None, false) => None,
    };
    let tls = tls.transpose().map_err(|why| anyhow!("{why}; give a PEM file with --ca FILE"))?;
    Ok(Options { tls, ..Options::default() })
}

/// Passes the certificates of a CA file to `trust`. The file is read only once, because it may be a pipe.
pub fn with_roots_in<T>(file: &Path, trust: impl FnOnce(&[u8]) -> Result<T, String>) -> Result<T, String> {
    static CACHED_CA_FILE: Mutex<Option<(PathBuf, String)>> = Mutex::new(None);
    let unreadable = |error: std::io::Error| format!("cannot read certificates from {}: {error}", file.display());
    let mut last_read = CACHED_CA_FILE.lock();
    let pem = match last_read.take() {
        Some((path, pem)) if path == file => pem,
        _ => skein_input::pem::read_file(file).map_err(unreadable)?,
    };
    if pem.is_empty() {
        return Err(format!("{} contains no certificate", file.display()));
    }
    let (_, pem) = last_read.insert((file.to_owned(), pem));
    trust(pem.as_bytes()).map_err(|why| format!("{}: {why}", file.display()))
}

/// Resolves a server name to an address. Of several addresses, as `localhost` may have, returns the first at which a
/// server listens, or else the first.
pub fn resolve_server_address(server: &str) -> Result<SocketAddr, Failure> {
    let unreachable = |error: anyhow::Error| Failure::Unreachable(error.context(format!("cannot resolve {server}")));
    let found: Vec<_> = server.to_socket_addrs().map_err(|error| unreachable(error.into()))?.collect();
    let is_listening = |address: &&SocketAddr| TcpStream::connect_timeout(address, PROBE_TIMEOUT).is_ok();
    let listening = if found.len() > 1 { found.iter().find(is_listening) } else { None };
    listening.or(found.first()).copied().ok_or_else(|| unreachable(anyhow!("the host name resolves to no address")))
}
