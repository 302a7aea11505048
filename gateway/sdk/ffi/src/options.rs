//! A client's options, and their translation into those of the Rust SDK.

use std::path::Path;
use std::time::Duration;

use skein_client::store::Store;
use skein_client::{Backlog, DeviceClass, Options, SessionOptions, Tls, ipconf};

use crate::convert::parse_count;
use crate::error::SkeinError;
use crate::records::DeviceKind;
use crate::sign_outs::SignOuts;

/// The settings of a client.
#[derive(Clone, Debug, uniffi::Record)]
pub struct ClientOptions {
    /// The `host:port` of the server's client port. It can also be the URL of an HTTP port, such as
    /// `https://chat.example.org`, from which the client gets a list of gateways. It then falls back to a WebSocket if
    /// the network blocks their client ports.
    pub server: String,
    /// The SQLite file for the user's data, in a directory that exists. The client also uses paths that begin with
    /// this one.
    pub store_path: String,
    /// The name of this installation. Keep it stable, and different from those of the user's other devices: sessions
    /// and push tokens are told apart by it.
    pub device_name: String,
    /// The server limits the connected devices of each kind. The default is a phone on Android and iOS, and other
    /// elsewhere.
    #[uniffi(default = None)]
    pub device_kind: Option<DeviceKind>,
    /// Whether to connect with TLS. An `https` URL and `trustedRootsPem` also turn it on.
    #[uniffi(default = false)]
    pub uses_tls: bool,
    /// The certificates of a private authority, in PEM, to trust instead of the system's.
    #[uniffi(default = None)]
    pub trusted_roots_pem: Option<String>,
    /// Whether a new device downloads all messages. Otherwise it gets the newest 200 of each conversation, and older
    /// ones on request.
    #[uniffi(default = false)]
    pub downloads_all_history: bool,
    /// Whether the first call of `events` also returns the events since the client started. Set it in a bot.
    #[uniffi(default = false)]
    pub keeps_early_events: bool,
    /// Whether to keep trying if something other than the server answers, as the sign-in page of a public network
    /// does. Otherwise an untrusted certificate closes the client.
    #[uniffi(default = true)]
    pub expects_captive_portals: bool,
    /// The longest pause between attempts to connect, from 100 ms to an hour.
    #[uniffi(default = 5000)]
    pub reconnect_delay_max_ms: i32,
}

/// The settings of a guest, who watches a room without an account. They mean the same as in `ClientOptions`.
#[derive(Clone, Debug, uniffi::Record)]
pub struct GuestOptions {
    pub server: String,
    #[uniffi(default = false)]
    pub uses_tls: bool,
    #[uniffi(default = None)]
    pub trusted_roots_pem: Option<String>,
}

/// Uses these DER-encoded certificates as the system's trusted roots. On Android, pass those of the key store
/// `AndroidCAStore` before starting a client. Other systems do not need this call.
#[uniffi::export]
pub fn set_system_roots(certificates: Vec<Vec<u8>>) -> Result<(), SkeinError> {
    Tls::set_system_roots(certificates).map_err(|problem| SkeinError::invalid("certificates", problem))
}

/// Checked options, and the store that they name.
pub(crate) struct Setup {
    pub server: String,
    pub session: SessionOptions,
    pub store: Store,
    pub sign_outs: SignOuts,
    pub keeps_early_events: bool,
}

impl Setup {
    /// Blocks while it reads certificates and opens the store.
    pub(crate) fn open(options: ClientOptions) -> Result<Setup, SkeinError> {
        let session = options.to_session_options()?;
        let store = Store::open(&options.store_path)?;
        if ipconf::is_url(&options.server) {
            ipconf::remember_in(Path::new(&format!("{}-gateways.json", options.store_path)));
        }
        let sign_outs = SignOuts::new(&options.store_path, &options.server, session.clone());
        Ok(Setup { server: options.server, session, store, sign_outs, keeps_early_events: options.keeps_early_events })
    }
}

impl ClientOptions {
    /// Blocks while it reads certificates. It does not open the store.
    pub(crate) fn to_sign_outs(&self) -> Result<SignOuts, SkeinError> {
        Ok(SignOuts::new(&self.store_path, &self.server, self.to_session_options()?))
    }

    fn to_session_options(&self) -> Result<SessionOptions, SkeinError> {
        check_server(&self.server)?;
        for (argument, value) in [("storePath", &self.store_path), ("deviceName", &self.device_name)] {
            if value.is_empty() {
                return Err(SkeinError::invalid(argument, "must not be empty"));
            }
        }
        let delay_max_ms = parse_count("reconnectDelayMaxMs", self.reconnect_delay_max_ms, 100..=3_600_000)?;
        let tls = tls_for(&self.server, self.uses_tls, self.trusted_roots_pem.as_deref())?;
        Ok(SessionOptions {
            connection: Options { tls, ..Options::default() },
            device: self.device_name.clone(),
            device_class: self.device_class(),
            backlog: if self.downloads_all_history { Backlog::All } else { Backlog::Newest },
            backoff_max: Duration::from_millis(delay_max_ms.into()),
            expects_captive_portals: self.expects_captive_portals,
            ..SessionOptions::default()
        })
    }

    fn device_class(&self) -> DeviceClass {
        match self.device_kind {
            Some(DeviceKind::Phone) => DeviceClass::Phone,
            Some(DeviceKind::Tablet) => DeviceClass::Tablet,
            Some(DeviceKind::Desktop) => DeviceClass::Desktop,
            None if cfg!(any(target_os = "android", target_os = "ios")) => DeviceClass::Phone,
            Some(DeviceKind::Other) | None => DeviceClass::Other,
        }
    }
}

/// Blocks while it reads certificates.
pub(crate) fn tls_for(server: &str, uses_tls: bool, roots_pem: Option<&str>) -> Result<Option<Tls>, SkeinError> {
    let (argument, tls) = match roots_pem {
        Some(pem) => ("trustedRootsPem", Tls::with_pem_roots(pem.as_bytes())),
        None if uses_tls || server.starts_with("https://") => ("usesTls", Tls::with_system_roots()),
        None => return Ok(None),
    };
    tls.map(Some).map_err(|problem| SkeinError::invalid(argument, problem))
}

/// Refuses an address that the client would otherwise try for ever.
pub(crate) fn check_server(server: &str) -> Result<(), SkeinError> {
    let is_address =
        |(host, port): (&str, &str)| !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok();
    if ipconf::is_url(server) || server.rsplit_once(':').is_some_and(is_address) {
        return Ok(());
    }
    Err(SkeinError::invalid("server", format!("{server:?} is neither host:port nor an http:// or https:// URL")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_an_address_with_a_port_or_an_http_url() {
        for server in ["chat.example.org:7400", "[::1]:7400", "https://chat.example.org"] {
            assert_eq!(check_server(server), Ok(()));
        }
        for server in ["", "chat.example.org", ":7400", "chat:port", "wss://chat.example.org:7401"] {
            assert!(matches!(check_server(server), Err(SkeinError::InvalidArgument { .. })), "{server}");
        }
    }
}
