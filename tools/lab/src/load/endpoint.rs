//! A server's address together with its TLS settings, in a form that can be passed to a helper process.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use gateway::client::{Options, Tls};
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};
use serde::{Deserialize, Serialize};

use crate::common::connect::{resolve_server_address, with_roots_in};
use crate::common::exit::Failure;
use crate::common::output::GlobalOptions;

/// Where and how a load generator connects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Endpoint {
    /// The host and port as the user gave them. The server's certificate must list this host.
    pub name: String,
    /// The address behind `name`.
    pub address: SocketAddr,
    /// `None` for plain TCP.
    roots: Option<Roots>,
    /// Built on first use, because loading the roots is slow.
    #[serde(skip)]
    config: Arc<OnceLock<TlsConfig>>,
}

type TlsConfig = Result<(Tls, Arc<ClientConfig>), String>;

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Roots {
    System,
    /// The contents of the CA file, which may be a pipe.
    Pem(Vec<u8>),
}

impl Endpoint {
    /// Resolves a server's name, and takes the TLS settings from the command line.
    pub fn resolve(name: String, globals: &GlobalOptions) -> Result<Endpoint, Failure> {
        let roots = match &globals.ca {
            Some(file) => Some(with_roots_in(file, |pem| Ok(Roots::Pem(pem.to_vec()))).map_err(anyhow::Error::msg)?),
            None => globals.tls.then_some(Roots::System),
        };
        let address = resolve_server_address(&name)?;
        Ok(Endpoint { name, address, roots, config: Arc::default() })
    }

    /// The options with which the client library reaches this server.
    pub fn options(&self) -> io::Result<Options> {
        Ok(Options { tls: self.tls_config()?.map(|(tls, _)| tls), ..Options::default() })
    }

    /// Creates the TLS state of a new connection. `None` for plain TCP.
    pub(super) fn start_tls(&self) -> io::Result<Option<ClientConnection>> {
        let Some((_, config)) = self.tls_config()? else { return Ok(None) };
        let host = self.name.rsplit_once(':').map_or(&*self.name, |(host, _)| host).trim_matches(['[', ']']);
        let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        ClientConnection::new(config, host).map(Some).map_err(io::Error::other)
    }

    fn tls_config(&self) -> io::Result<Option<(Tls, Arc<ClientConfig>)>> {
        let config = self.roots.as_ref().map(|roots| self.config.get_or_init(|| roots.to_config()).clone());
        config.transpose().map_err(io::Error::other)
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Endpoint {
        Endpoint { name: address.to_string(), address, roots: None, config: Arc::default() }
    }
}

impl Roots {
    /// Each connection stands for another device, so none resumes a session.
    fn to_config(&self) -> TlsConfig {
        let tls = match self {
            Roots::System => Tls::with_system_roots(),
            Roots::Pem(pem) => Tls::with_pem_roots(pem),
        }?;
        let mut config = tls.client_config();
        config.resumption = Resumption::disabled();
        Ok((tls, Arc::new(config)))
    }
}
