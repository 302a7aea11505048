//! A device's state in an MLS group. This is the only module that runs MLS's group operations.
//!
//! Invariant: a [`Group`] never changes. Each operation works on a copy, so a bad commit damages nothing.

use std::collections::BTreeMap;

use openmls::prelude::tls_codec::{Deserialize, Serialize, Size};
use openmls::prelude::{
    GroupId, KeyPackage, MlsGroup, MlsGroupJoinConfig, MlsMessageBodyIn, MlsMessageIn,
    PURE_PLAINTEXT_WIRE_FORMAT_POLICY, ProcessedMessageContent, ProcessedWelcome, Proposal, RatchetTreeIn, Sender,
    WelcomeError,
};
use openmls_rust_crypto::OpenMlsRustCrypto;
use openmls_traits::OpenMlsProvider;
use skein_ids::ConversationId;
use skein_key_formats::primitives::Fields;
use skein_key_formats::require;

use crate::key::Devices;
use crate::package::{self, SUITE, check_leaf};
use crate::secret::Secret;
use crate::{Credential, Device, DeviceId, Error};

/// The largest commit or Welcome. One for 2,750 leaves has about 1.2 MB.
pub(crate) const PART_BYTES_MAX: usize = 2 << 20;
/// The width of a tree for 2,750 leaves. openmls scans all of them for each leaf, blank or not.
const NODES_MAX: usize = 8191;

/// The stored state of one epoch.
#[derive(Clone, prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Group {
    #[prost(bytes, tag = 1)]
    id: Vec<u8>,
    /// The keys and values of openmls's storage, in turn.
    #[prost(bytes, repeated, tag = 2)]
    storage: Vec<Vec<u8>>,
}

/// A working copy of a [`Group`].
pub(crate) struct Epoch {
    provider: OpenMlsRustCrypto,
    mls: MlsGroup,
}

impl Group {
    pub fn load(&self) -> Result<Epoch, Error> {
        let provider = OpenMlsRustCrypto::default();
        let pairs = self.storage.as_chunks().0.iter().map(|[key, value]| (key.clone(), value.clone()));
        provider.storage().values.write().expect("the storage is new").extend(pairs);
        let mls = MlsGroup::load(provider.storage(), &GroupId::from_slice(&self.id)).map_err(Error::mls)?;
        Ok(Epoch { mls: mls.ok_or(Error::Malformed("stored group"))?, provider })
    }
}

impl Epoch {
    /// Creates a group of this device alone.
    pub fn create(device: &Device, id: &[u8]) -> Result<Epoch, Error> {
        let provider = OpenMlsRustCrypto::default();
        let builder = MlsGroup::builder()
            .with_group_id(GroupId::from_slice(id))
            .ciphersuite(SUITE)
            .with_wire_format_policy(PURE_PLAINTEXT_WIRE_FORMAT_POLICY)
            .with_capabilities(package::capabilities())
            .lifetime(package::lifetime());
        let mls = builder.build(&provider, &device.signer, device.mls_credential()).map_err(Error::mls)?;
        Ok(Epoch { provider, mls })
    }

    /// Opens an entry's Welcome.
    pub fn join(device: &Device, mut bytes: &[u8]) -> Result<Epoch, Error> {
        require(bytes.len() <= PART_BYTES_MAX, "a Welcome has at most 2 MiB")?;
        let message = MlsMessageIn::tls_deserialize(&mut bytes).map(MlsMessageIn::extract);
        let (Ok(MlsMessageBodyIn::Welcome(welcome)), Ok(tree)) = (message, RatchetTreeIn::tls_deserialize_exact(bytes))
        else {
            return Err(Error::Malformed("Welcome"));
        };
        let provider = OpenMlsRustCrypto::default();
        package::build(device, provider.storage())?;
        let config = MlsGroupJoinConfig::builder().wire_format_policy(PURE_PLAINTEXT_WIRE_FORMAT_POLICY).build();
        let opened = match ProcessedWelcome::new_from_welcome(&provider, &config, welcome) {
            Err(WelcomeError::NoMatchingKeyPackage) => return Err(Error::NotIncluded),
            opened => opened.map_err(Error::mls)?,
        };
        // An extension could hold another tree, which openmls would prefer.
        require(opened.unverified_group_info().extensions().iter().next().is_none(), "a Welcome has no extensions")?;
        require(count_nodes(&tree) <= NODES_MAX, "a tree has at most 8,191 nodes")?;
        let staged = opened.into_staged_welcome(&provider, Some(tree)).map_err(Error::mls)?;
        Ok(Epoch { mls: staged.into_group(&provider).map_err(Error::mls)?, provider })
    }

    /// Applies another device's commit.
    pub fn follow(mut self, commit: &[u8]) -> Result<Epoch, Error> {
        require(commit.len() <= PART_BYTES_MAX, "a commit has at most 2 MiB")?;
        let Ok(MlsMessageBodyIn::PublicMessage(message)) =
            MlsMessageIn::tls_deserialize_exact(commit).map(MlsMessageIn::extract)
        else {
            return Err(Error::Malformed("commit"));
        };
        let processed = self.mls.process_message(&self.provider, message).map_err(Error::mls)?;
        require(matches!(processed.sender(), Sender::Member(_)), "a commit is from a member")?;
        let ProcessedMessageContent::StagedCommitMessage(staged) = processed.into_content() else {
            return Err(Error::Malformed("commit"));
        };
        let is_allowed = |proposal: &Proposal| matches!(proposal, Proposal::Add(_) | Proposal::Remove(_));
        require(
            staged.queued_proposals().all(|queued| is_allowed(queued.proposal())),
            "a commit only adds and removes",
        )?;
        if staged.self_removed() {
            return Err(Error::NotIncluded);
        }
        self.mls.merge_staged_commit(&self.provider, *staged).map_err(Error::mls)?;
        Ok(self)
    }

    /// Removes the devices that do not stay, and adds others. Returns an entry's commit and Welcome.
    pub fn commit(
        &mut self,
        device: &Device,
        stays: impl Fn(DeviceId) -> bool,
        added: Vec<KeyPackage>,
    ) -> Result<(Vec<u8>, Vec<u8>), Error> {
        let gone = self.mls.members().filter(|member| !stays(DeviceId::of(member.credential.serialized_content())));
        let (removed, provider) = (Vec::from_iter(gone.map(|member| member.index)), &self.provider);
        let builder = self.mls.commit_builder().propose_removals(removed).propose_adds(added);
        let builder = builder.load_psks(provider.storage()).map_err(Error::mls)?;
        let built = builder.build(provider.rand(), provider.crypto(), &device.signer, |_| true).map_err(Error::mls)?;
        let (commit, welcome, _) = built.stage_commit(provider).map_err(Error::mls)?.into_messages();
        self.mls.merge_pending_commit(provider).map_err(Error::mls)?;
        // Inside the Welcome, the tree would be hashed once for each new leaf.
        let welcome = welcome.map(|welcome| (welcome, self.mls.export_ratchet_tree()).tls_serialize_detached());
        let commit = commit.tls_serialize_detached().map_err(Error::mls)?;
        Ok((commit, welcome.transpose().map_err(Error::mls)?.unwrap_or_default()))
    }

    /// The number of commits in this MLS group.
    pub fn number(&self) -> u64 {
        self.mls.epoch().as_u64()
    }

    /// Exports the key's secret, if the group is one of this conversation.
    pub fn secret(&self, conversation: ConversationId) -> Result<Secret, Error> {
        let context = conversation.to_bytes();
        require(self.mls.group_id().as_slice().starts_with(&context), "an MLS group is named after its conversation")?;
        require(self.mls.extensions().iter().next().is_none(), "an MLS group has no extensions")?;
        let secret = self.mls.export_secret(self.provider.crypto(), "skein 1 key", &context, 32).map_err(Error::mls)?;
        Fields::of("secret", &zeroize::Zeroizing::new(secret)).take_last().map(Secret::new)
    }

    /// Checks each leaf, and returns their credentials. Those in `verified` are not verified again.
    pub fn devices(&self, verified: Option<&Devices>) -> Result<Devices, Error> {
        let mut devices = BTreeMap::new();
        for (_, leaf) in self.mls.treesync().full_leaves() {
            let bytes = leaf.credential().serialized_content();
            let id = DeviceId::of(bytes);
            let known = verified.and_then(|verified| verified.get(&id).copied());
            let credential = known.map_or_else(|| Credential::decode(bytes), Ok)?;
            check_leaf(leaf, &credential)?;
            require(devices.insert(id, credential).is_none(), "a device has one leaf")?;
        }
        Ok(devices)
    }

    pub fn store(self) -> Group {
        let mut values = self.provider.storage().values.write().expect("no other thread has the storage");
        let storage = values.drain().flat_map(|(key, value)| [key, value]).collect();
        Group { id: self.mls.group_id().to_vec(), storage }
    }
}

/// Includes the blank nodes, which `nodes` leaves out. Each node takes one byte more than its content.
fn count_nodes(tree: &RatchetTreeIn) -> usize {
    const LENGTH_BYTES_MAX: usize = 4;
    let contents: usize = tree.nodes().map(Size::tls_serialized_len).sum();
    (tree.tls_serialized_len() - contents).saturating_sub(LENGTH_BYTES_MAX)
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Group").field("id", &self.id).finish_non_exhaustive()
    }
}
