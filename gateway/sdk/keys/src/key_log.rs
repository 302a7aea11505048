//! A device's position in a conversation's key log: it opens the entries, and makes new ones.
//!
//! Invariants:
//!
//! - An entry that does not open leaves the MLS state as it was.
//! - MLS cannot open a device's own entry, so its state is kept until the log has another entry in that place.

use std::collections::HashSet;

use prost::Message;
use skein_ids::ConversationId;
use skein_key_formats::primitives::Fields;
use skein_key_formats::require;

use crate::group::{Epoch, Group, PART_BYTES_MAX};
use crate::key::{Devices, check_of};
use crate::{Device, Entry, Error, Header, Key, Roster};

/// Bounds the entries that a device must replay to reach a key, and that trimming must keep.
const COMMITS_PER_RESTART: u64 = 100;
/// The server's limit on a commit or a Welcome, for each device in the roster.
const PART_BYTES_PER_DEVICE: usize = 2048;
/// An entry that was refused may still be accepted, if its request was repeated and the roster changes back.
const PROPOSALS_MAX: usize = 4;

/// One device's state for one conversation's key log.
#[derive(Clone, Debug)]
pub struct KeyLog {
    conversation: ConversationId,
    /// The state after the last entry that opened.
    current: Option<State>,
    /// The device's own entries that the log may yet accept, oldest first.
    proposals: Vec<(Entry, State)>,
}

#[derive(Clone, Debug)]
struct State {
    key: Key,
    group: Group,
}

impl KeyLog {
    /// The state before the first entry.
    pub fn new(conversation: ConversationId) -> KeyLog {
        KeyLog { conversation, current: None, proposals: Vec::new() }
    }

    /// Whether to fetch the entry's Welcome. If not, fetch it only after [`KeyLog::apply`] has failed without it.
    pub fn needs_welcome(&self, header: &Header) -> bool {
        self.parent_state(header).is_none() && self.proposals.iter().all(|(own, _)| own.header != *header)
    }

    /// Opens the next entry. Store the key and this state in one transaction. After an error, go on with the next entry.
    pub fn apply(&mut self, device: &Device, entry: &Entry) -> Result<Key, Error> {
        let header = entry.header;
        require(header.conversation == self.conversation, "an entry is from its own conversation")?;
        let own = self.proposals.iter().find(|(own, _)| own.header == header).map(|(_, state)| state.clone());
        let state = own.map_or_else(|| self.open(device, entry), Ok)?;
        self.proposals.retain(|(own, _)| own.header.parent != header.parent);
        Ok(self.current.insert(state).key.clone())
    }

    /// Makes an entry for the roster, once the log has been read to its end. Store this state before sending the entry.
    /// Its key comes from [`KeyLog::apply`], when the log has it.
    pub fn propose(&mut self, device: &Device, roster: &Roster) -> Result<Entry, Error> {
        require(!device.credential().is_recovery(), "a recovery device only reads")?;
        if !roster.devices.contains(&device.id()) {
            return Err(Error::NotIncluded);
        }
        let (conversation, parent) = (self.conversation, roster.newest);
        let header = Header::new(conversation, parent, roster.digest());
        let fits = |own: &Header| {
            (own.parent, own.roster) == (parent, header.roster) && (own.is_restart || roster.accepts_commit)
        };
        if let Some((entry, _)) = self.proposals.iter().find(|(own, _)| fits(&own.header)) {
            return Ok(entry.clone());
        }
        let (entry, state) = match self.commit(device, roster, header) {
            Err(Error::MissingPackages(devices)) => return Err(Error::MissingPackages(devices)),
            made => made.or_else(|_| restart(device, roster, header))?,
        };
        self.proposals.drain(..(self.proposals.len() + 1).saturating_sub(PROPOSALS_MAX));
        self.proposals.push((entry.clone(), state));
        Ok(entry)
    }

    fn parent_state(&self, header: &Header) -> Option<&State> {
        self.current.as_ref().filter(|state| !header.is_restart && header.parent == Some(state.key.id()))
    }

    fn open(&self, device: &Device, Entry { header, commit, welcome }: &Entry) -> Result<State, Error> {
        let finish = |epoch| State::of(epoch, *header, self.current.as_ref().map(|state| &state.key.devices));
        let followed = self.parent_state(header).map(|parent| finish(parent.group.load()?.follow(commit)?));
        match followed {
            Some(Ok(state)) => Ok(state),
            _ if welcome.is_empty() => followed.unwrap_or(Err(Error::NotIncluded)),
            Some(Err(cause)) => Epoch::join(device, welcome).and_then(finish).map_err(|_| cause),
            None => finish(Epoch::join(device, welcome)?),
        }
    }

    /// Fails if the entry must be a restart.
    fn commit(&self, device: &Device, roster: &Roster, header: Header) -> Result<(Entry, State), Error> {
        // A device that is in the parent's tree, but was not in its roster, could not fetch the parent.
        let parent = self.parent_state(&header).filter(|parent| roster.accepts_commit && parent.key.has_whole_roster());
        let State { key, group } = parent.ok_or(Error::BrokenRule("a commit follows a whole key"))?;
        let mut epoch = group.load()?;
        let new = Vec::from_iter(roster.devices.iter().copied().filter(|id| !key.devices.contains_key(id)));
        let added = roster.check_packages(&new)?.into_iter().map(|package| Ok(package?.mls.clone()));
        let listed = HashSet::<_>::from_iter(&roster.devices);
        let parts = epoch.commit(device, |id| listed.contains(&id), added.collect::<Result<_, Error>>()?)?;
        // Another member may have padded the tree, which a Welcome repeats.
        let bytes_max = (roster.devices.len() * PART_BYTES_PER_DEVICE).min(PART_BYTES_MAX);
        require(parts.0.len().max(parts.1.len()) <= bytes_max, "an entry's size suits its roster")?;
        State::with_entry(epoch, header, parts, &key.devices)
    }
}

fn restart(device: &Device, roster: &Roster, mut header: Header) -> Result<(Entry, State), Error> {
    header.is_restart = true;
    let usable = Vec::from_iter(roster.check_packages(&roster.devices)?.into_iter().flatten());
    let others = usable.iter().filter(|package| package.credential != *device.credential());
    let mut epoch = Epoch::create(device, &header.place())?;
    let (_, welcome) = epoch.commit(device, |_| true, others.map(|package| package.mls.clone()).collect())?;
    let verified = usable.iter().map(|package| (package.credential.id(), package.credential)).collect();
    State::with_entry(epoch, header, (Vec::new(), welcome), &verified)
}

impl State {
    fn of(epoch: Epoch, header: Header, verified: Option<&Devices>) -> Result<State, Error> {
        require(epoch.number() <= COMMITS_PER_RESTART + 1, "a restart follows 100 commits")?;
        let key = Key::verify(header, epoch.secret(header.conversation)?, epoch.devices(verified)?, false)?;
        Ok(State { key, group: epoch.store() })
    }

    /// Completes the header of the device's own entry.
    fn with_entry(
        epoch: Epoch,
        mut header: Header,
        (commit, welcome): (Vec<u8>, Vec<u8>),
        verified: &Devices,
    ) -> Result<(Entry, State), Error> {
        let devices = epoch.devices(Some(verified))?;
        header.check = check_of(&epoch.secret(header.conversation)?, &devices);
        Ok((Entry { header, commit, welcome }, State::of(epoch, header, Some(&devices))?))
    }
}

#[derive(Message)]
#[prost(skip_debug)]
struct StoredLog {
    #[prost(bytes, tag = 1)]
    conversation: Vec<u8>,
    #[prost(message, optional, tag = 2)]
    current: Option<StoredState>,
    #[prost(message, repeated, tag = 3)]
    proposals: Vec<StoredState>,
}

/// A state, and for a proposal the parts of its entry.
#[derive(Message)]
#[prost(skip_debug)]
struct StoredState {
    #[prost(bytes, tag = 1)]
    key: Vec<u8>,
    #[prost(message, required, tag = 2)]
    group: Group,
    #[prost(bytes, tag = 3)]
    commit: Vec<u8>,
    #[prost(bytes, tag = 4)]
    welcome: Vec<u8>,
}

impl KeyLog {
    /// The bytes to store. They are secret.
    pub fn encode(&self) -> Vec<u8> {
        let stored = |State { key, group }: &State, commit: &[u8], welcome: &[u8]| StoredState {
            key: key.encode(),
            group: group.clone(),
            commit: commit.into(),
            welcome: welcome.into(),
        };
        let current = self.current.as_ref().map(|state| stored(state, &[], &[]));
        let proposals = self.proposals.iter().map(|(own, state)| stored(state, &own.commit, &own.welcome)).collect();
        StoredLog { conversation: self.conversation.to_bytes().into(), current, proposals }.encode_to_vec()
    }

    /// Reads what [`KeyLog::encode`] returned.
    pub fn decode(bytes: &[u8]) -> Result<KeyLog, Error> {
        let stored = StoredLog::decode(bytes).map_err(|_| Error::Malformed("stored key log"))?;
        let read = |StoredState { key, group, commit, welcome }| {
            let key = Key::decode(&key)?;
            Ok((Entry { header: key.header, commit, welcome }, State { key, group }))
        };
        Ok(KeyLog {
            conversation: ConversationId::from_bytes(Fields::of("stored key log", &stored.conversation).take_last()?),
            current: stored.current.map(read).transpose()?.map(|(_, state)| state),
            proposals: stored.proposals.into_iter().map(read).collect::<Result<_, Error>>()?,
        })
    }
}
