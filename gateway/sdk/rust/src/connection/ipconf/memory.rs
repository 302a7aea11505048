//! Remembers the list of gateways that each server last returned.
//!
//! Like a DNS cache, the lists are shared by the whole process. A session and its token source connect separately, and
//! both need the lists when the configured URLs are down. The file that stores the lists is only a cache, so errors in
//! reading or writing it are ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::ListedGateway;

/// Maximum number of servers whose gateway lists are remembered.
const SERVERS_MAX: usize = 64;
const FILE_BYTES_MAX: u64 = 8 << 20;

type ListsByServer = BTreeMap<String, Vec<ListedGateway>>;

struct Memory {
    lists: ListsByServer,
    file: Option<PathBuf>,
}

static MEMORY: Mutex<Memory> = Mutex::new(Memory { lists: BTreeMap::new(), file: None });

/// Loads the lists of gateways in `file`, if it exists, and saves this process's lists there whenever they change. An
/// application can then connect after a restart even if its configured URLs are down.
///
/// The file decides where tokens are sent, so it belongs in a directory that other users cannot write to.
pub fn remember_in(file: &Path) {
    let mut memory = MEMORY.lock();
    let mut lists = read_gateway_list_cache(file).unwrap_or_default();
    lists.append(&mut memory.lists);
    *memory = Memory { lists, file: Some(file.to_owned()) };
}

/// The list of gateways that `server` last returned. Empty if none is remembered.
pub(super) fn recall(server: &str) -> Vec<ListedGateway> {
    MEMORY.lock().lists.get(server).cloned().unwrap_or_default()
}

/// Replaces the remembered list of gateways for `server`.
pub(super) fn cache_gateway_list(server: &str, gateways: &[ListedGateway]) {
    let mut memory = MEMORY.lock();
    let previous = memory.lists.remove(server).unwrap_or_default();
    while memory.lists.len() >= SERVERS_MAX {
        memory.lists.pop_first();
    }
    memory.lists.insert(server.to_owned(), gateways.to_vec());
    if let Some(file) = &memory.file
        && addresses(&previous) != addresses(gateways)
    {
        let _ = write_gateway_list_cache(file, &memory.lists);
    }
}

fn addresses(gateways: &[ListedGateway]) -> BTreeSet<(&str, &str)> {
    gateways.iter().map(|gateway| (gateway.tcp.as_str(), gateway.websocket.as_str())).collect()
}

fn read_gateway_list_cache(file: &Path) -> io::Result<ListsByServer> {
    Ok(serde_json::from_reader(BufReader::new(File::open(file)?.take(FILE_BYTES_MAX)))?)
}

/// Replaces the file atomically, because several processes may share it.
fn write_gateway_list_cache(file: &Path, lists: &ListsByServer) -> io::Result<()> {
    let temporary = file.with_extension(format!("{}.tmp", std::process::id()));
    let written = fs::write(&temporary, serde_json::to_vec(lists)?).and_then(|()| fs::rename(&temporary, file));
    written.inspect_err(|_| drop(fs::remove_file(&temporary)))
}
