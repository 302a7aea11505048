//! `skein config prepare`: creates the keys, certificates and configuration files of a whole deployment.
//!
//! ```text
//! OUT/ca/         ca.pem, ca.key                                              stays with the operator
//! OUT/node-N/     skein.toml, token.pem, admin.pem, webpush.pem, ca.pem, node.pem, node.key, and s3.key for S3
//! OUT/gateway/    skein.toml, ca.pem, node.pem, node.key                      shared by all standalone gateways
//! ```
//!
//! Invariants: OUT appears complete or not at all, and nothing is overwritten. Only its owner can read it.

mod add;
mod s3;

use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow};
use clap::Args as ClapArgs;
use gateway::cluster_ca::ClusterCa;
use gateway::cluster_file::NODES_MAX;
use logstore::id::NodeId;
use logstore::io::private;
use reqwest::Url;
use rustls::pki_types::ServerName;
use serde::Serialize;

use self::s3::S3Args;
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{Printer, Row};

const CLIENT_PORT: u16 = 7400;
const HTTP_PORT: u16 = 7401;
const CLUSTER_PORT: u16 = 7402;
const CORE_PORT: u16 = 7403;
const ADMIN_PORT: u16 = 7404;
const METRICS_PORT: u16 = 7405;
/// The name of the directory that holds the configuration files for standalone gateways.
const GATEWAY: &str = "gateway";
const WEB_PUSH_KEY_FILE: &str = "webpush.pem";

/// Arguments of `skein config prepare`.
#[derive(ClapArgs)]
pub struct Args {
    /// Directory to create, or to add to with --add-hosts
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Host name or IP address of each node, starting with node 1. A node listens only on an IP address given here
    #[arg(long, value_name = "HOST,HOST", required_unless_present = "add_hosts", value_delimiter = ',', value_parser = parse_host)]
    hosts: Vec<Host>,
    /// Add nodes on these hosts to an --out that this command has created. They get the settings of its last node
    #[arg(long, value_name = "HOST,HOST", value_delimiter = ',', value_parser = parse_host,
        conflicts_with_all = ["hosts", "public_host", "config_dir", "data_dir", "shards", "s3_endpoint"])]
    add_hosts: Vec<Host>,
    /// Host name or IP address by which clients reach a load balancer in front of the nodes or gateways
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    public_host: Option<Host>,
    /// URL of that load balancer, if it does not serve HTTPS on port 7401, or has a path prefix
    #[arg(long, value_name = "URL", value_parser = parse_http_url, requires = "public_host")]
    public_url: Option<Url>,
    /// Directory in which each machine will keep its files; {name} stands for node-N or gateway
    #[arg(long, value_name = "DIR", default_value = "/etc/skein")]
    config_dir: String,
    /// The nodes' data directory; {name} stands for node-N
    #[arg(long, value_name = "DIR", default_value = "/var/lib/skein")]
    data_dir: String,
    /// Number of shards, which can be split later [default: the first node derives it from its CPU cores]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=4096))]
    shards: Option<u16>,
    /// Validity period of the certificates, in days
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = clap::value_parser!(u64).range(1..=3650))]
    days: u64,
    #[command(flatten)]
    s3: S3Args,
}

/// A valid DNS name or IP address.
#[derive(Clone, PartialEq, Eq)]
struct Host(String);

/// Output row for a prepared directory.
#[derive(Serialize)]
struct DirectoryRow {
    directory: String,
    copy_to: String,
}

impl Row for DirectoryRow {
    const COLUMNS: &'static [&'static str] = &["directory", "copy to"];

    fn cells(&self) -> Vec<String> {
        vec![self.directory.clone(), self.copy_to.clone()]
    }
}

/// Runs `skein config prepare`.
pub fn run(args: &Args, printer: &mut Printer) -> Outcome {
    if !args.add_hosts.is_empty() {
        return printer.list(&add::add_nodes(args)?);
    }
    check_hosts(&args.hosts)?;
    let s3_secret = args.s3.secret()?;
    if args.out.exists() {
        return Err(anyhow!("{} already exists and will not be overwritten", args.out.display()).into());
    }
    let parent = args.out.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let cannot_create = || format!("cannot create {}", args.out.display());
    let scratch = tempfile::Builder::new().prefix(".skein-prepare-").tempdir_in(parent).with_context(cannot_create)?;
    let draft = scratch.path().join("out");
    write_all_files(args, s3_secret.as_deref(), &draft, scratch.path())?;
    std::fs::rename(&draft, &args.out).with_context(cannot_create)?;

    let row = |name: &str, copy_to| DirectoryRow { directory: args.out.join(name).display().to_string(), copy_to };
    let node_row = |(node, host): (NodeId, &Host)| {
        row(&node_name(node), format!("{} on {}", args.config_dir_on_target_host(&node_name(node)), host.0))
    };
    let mut rows: Vec<_> = args.nodes().map(node_row).collect();
    rows.push(row(GATEWAY, format!("{} on each standalone gateway, if any", args.config_dir_on_target_host(GATEWAY))));
    rows.push(row("ca", "a safe place that is not on any node; clients need only ca.pem".into()));
    printer.list(&rows)
}

fn check_hosts(hosts: &[Host]) -> Result<(), Failure> {
    if hosts.len() > NODES_MAX {
        return Err(Failure::Usage(format!("--hosts names {} nodes; the maximum is {NODES_MAX}", hosts.len())));
    }
    require_distinct(hosts, "--hosts")
}

fn require_distinct(hosts: &[Host], flag: &str) -> Result<(), Failure> {
    match hosts.iter().enumerate().find(|(place, host)| hosts[..*place].contains(host)) {
        Some((_, host)) => Err(Failure::Usage(format!("{flag} names {} twice; each node needs its own host", host.0))),
        None => Ok(()),
    }
}

fn write_all_files(args: &Args, s3_secret: Option<&str>, out: &Path, scratch: &Path) -> anyhow::Result<()> {
    private::create_dir_all(out)?;
    let (lifetime, now) = (args.lifetime(), SystemTime::now());
    let authority = ClusterCa::create(&out.join("ca"), now)?;
    let signing_keys = gateway::node::create_keys(scratch)?;
    let web_push_key = fanout::push::generate_web_push_key();
    let invite_code = base16ct::lower::encode_string(&rand::random::<[u8; 12]>());
    for (node, host) in args.nodes() {
        let dir = out.join(node_name(node));
        authority.issue(node, &args.certificate_hosts(Some(host)), lifetime, now, &dir)?;
        for key in &signing_keys {
            write_file(&dir.join(key.file_name().context("a key file has no name")?), &std::fs::read(key)?)?;
        }
        write_file(&dir.join(WEB_PUSH_KEY_FILE), web_push_key.as_bytes())?;
        if let Some(secret) = s3_secret {
            write_file(&dir.join(s3::SECRET_FILE), secret.as_bytes())?;
        }
        write_file(&dir.join("skein.toml"), args.node_config(node, host, &invite_code).as_bytes())?;
        add::record_last_node_id(out, node)?;
    }
    let dir = out.join(GATEWAY);
    authority.issue_gateway_for_hosts(&args.certificate_hosts(None), lifetime, now, &dir)?;
    write_file(&dir.join("skein.toml"), args.gateway_config().as_bytes())
}

fn write_file(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let written = private::create(path).and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()));
    written.with_context(|| format!("cannot write {}", path.display()))
}

impl Args {
    fn lifetime(&self) -> Duration {
        Duration::from_secs(self.days * 24 * 3600)
    }

    fn nodes(&self) -> impl Iterator<Item = (NodeId, &Host)> {
        (1..).map(NodeId).zip(&self.hosts)
    }

    fn config_dir_on_target_host(&self, name: &str) -> String {
        self.config_dir.replace("{name}", name)
    }

    /// Returns the path at which a file will be installed on the target machine, as a TOML string.
    fn install_path_as_toml_string(&self, name: &str, file: &str) -> String {
        toml_string(&format!("{}/{file}", self.config_dir_on_target_host(name).trim_end_matches('/')))
    }

    /// Returns the host names to put in a certificate. They include `localhost` and `127.0.0.1`, so that commands run
    /// on the same machine can connect.
    fn certificate_hosts(&self, own: Option<&Host>) -> Vec<String> {
        let given = own.into_iter().chain(&self.public_host).map(|host| host.0.as_str());
        let mut hosts: Vec<String> = given.chain(["localhost", "127.0.0.1"]).map(str::to_owned).collect();
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }

    fn node_config(&self, node: NodeId, host: &Host, invite_code: &str) -> String {
        let name = node_name(node);
        let others = self.hosts.iter().filter(|other| *other != host).map(|other| other.with_port(CLUSTER_PORT));
        format!(
            "# Node {node}. `skein config print` explains every key.\n\
             data_dir = {data_dir}\n\
             {shards}\
             {client_settings}\n\
             [auth]\ntoken_key_file = {token_key}\nadmin_key_file = {admin_key}\n\
             # Only those who have one of these codes can register. With \"open\", anybody can.\n\
             registration = \"invite\"\ninvite_codes = [\"{invite_code}\"]\n\n\
             [cluster]\nlisten = \"{cluster}\"\naddress = \"{address}\"\njoin = {join}\n\n\
             [core]\nlisten = \"{core}\"\n\n\
             # Notifications in browsers. `subject` tells push services whom to contact: mailto:NAME@HOST, or a URL.\n\
             [push.providers.web]\nkind = \"webpush\"\nkey_file = {web_push_key}\nsubject = {subject}\n\n\
             [media]\nurl = {url}\n{store}",
            web_push_key = self.install_path_as_toml_string(&name, WEB_PUSH_KEY_FILE),
            subject = toml_string(&format!("https://{}", self.public_host.as_ref().unwrap_or(host).in_url())),
            data_dir = toml_string(&self.data_dir.replace("{name}", &name)),
            shards = self.shards.map_or_else(String::new, |shards| format!("shards = {shards}\n")),
            client_settings = self.client_settings(&name, host.ip(), Some(self.public_host.as_ref().unwrap_or(host))),
            token_key = self.install_path_as_toml_string(&name, "token.pem"),
            admin_key = self.install_path_as_toml_string(&name, "admin.pem"),
            cluster = listen_address(host.ip(), CLUSTER_PORT),
            address = host.with_port(CLUSTER_PORT),
            join = list(others),
            core = listen_address(host.ip(), CORE_PORT),
            url = toml_string(&self.http_url(self.public_host.as_ref().unwrap_or(host))),
            store = self.s3.node_settings(&self.install_path_as_toml_string(&name, s3::SECRET_FILE)),
        )
    }

    /// The URL at which clients reach the HTTP port of `host`, without a trailing slash.
    fn http_url(&self, host: &Host) -> String {
        match &self.public_url {
            Some(url) => url.as_str().trim_end_matches('/').to_owned(),
            None => format!("https://{}", host.with_port(HTTP_PORT)),
        }
    }

    fn gateway_config(&self) -> String {
        let url =
            self.public_host.as_ref().map(|host| format!("\n[media]\nurl = {}\n", toml_string(&self.http_url(host))));
        let media = url.unwrap_or_default() + &self.s3.gateway_settings();
        format!(
            "# A standalone gateway. `skein config print` explains every key.\n\
             roles = [\"gateway\"]\n\
             {}\n\
             [gateway]\ncore_hosts = {}\n{media}",
            self.client_settings(GATEWAY, None, self.public_host.as_ref()),
            list(self.hosts.iter().map(|host| host.with_port(CORE_PORT))),
        )
    }

    /// Returns the settings that nodes and gateways share: listeners, certificates and advertised addresses.
    fn client_settings(&self, name: &str, ip: Option<IpAddr>, advertised: Option<&Host>) -> String {
        let [ca, cert, key] =
            ["ca.pem", "node.pem", "node.key"].map(|file| self.install_path_as_toml_string(name, file));
        let admin_ip = ip.filter(IpAddr::is_loopback).unwrap_or(Ipv4Addr::LOCALHOST.into());
        let ipconf = advertised.map_or_else(String::new, |host| {
            let (tcp, base) = (host.with_port(CLIENT_PORT), self.http_url(host).replacen("http", "ws", 1));
            format!("\n[ipconf]\ntcp = \"{tcp}\"\nwebsocket = \"{base}/v1/ws\"\n")
        });
        format!(
            "listen = \"{}\"\nhttp = \"{}\"\nadmin_listen = \"{}\"\nmetrics_listen = \"{}\"\n\n\
             # For clients. Replace these with a publicly trusted certificate, or give the clients ca.pem.\n\
             [tls]\ncert = {cert}\nkey = {key}\nhttps = true\n\n\
             [cluster.tls]\nca = {ca}\ncert = {cert}\nkey = {key}\n{ipconf}",
            listen_address(ip, CLIENT_PORT),
            listen_address(ip, HTTP_PORT),
            SocketAddr::new(admin_ip, ADMIN_PORT),
            listen_address(ip, METRICS_PORT),
        )
    }
}

impl Host {
    fn ip(&self) -> Option<IpAddr> {
        self.0.parse().ok()
    }

    fn with_port(&self, port: u16) -> String {
        self.ip().map_or_else(|| format!("{}:{port}", self.0), |ip| SocketAddr::new(ip, port).to_string())
    }
}

fn parse_host(text: &str) -> Result<Host, String> {
    let host = Host(text.to_ascii_lowercase());
    if ServerName::try_from(text).is_err() || host.ip().is_some_and(|ip| ip.is_unspecified()) {
        return Err("expected a host name or an IP address that others can connect to, without a port".into());
    }
    Ok(host)
}

fn parse_http_url(text: &str) -> Result<Url, String> {
    let is_http = text.starts_with("https://") || text.starts_with("http://");
    let url = Url::parse(text).ok().filter(|_| is_http && !text.contains(['@', '?', '#', '"']));
    url.ok_or_else(|| "expected a URL that begins with https:// or http://, without a user or a query".into())
}

fn node_name(node: NodeId) -> String {
    format!("node-{node}")
}

/// Returns the address to listen on: `ip` if it is known, and otherwise all IPv4 addresses.
fn listen_address(ip: Option<IpAddr>, port: u16) -> SocketAddr {
    SocketAddr::new(ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), port)
}

/// Formats `text` as a quoted TOML string. It uses JSON string syntax, which is also valid TOML.
fn toml_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Formats a TOML array of strings.
fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.map(|item| toml_string(&item)).collect::<Vec<_>>().join(", "))
}
