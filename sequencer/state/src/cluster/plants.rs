//! Injected bugs ("plants") in membership changes. Each breaks one invariant, and the simulation must detect it.
//!
//! Only a test can inject one, and only into the simulation that runs on its own thread.

/// A deliberate bug that can be switched on, to check that tests detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// A deliberate bug for testing: a joining node becomes a voter without having caught up.
    PromoteBeforeCatchUp,
    /// A bug injected for testing: a node that rejoins with an empty disk keeps the ids of its lost replicas.
    ReuseReplicaId,
    /// Injected bug: a node is removed from the cluster map, and deletes its data, while its replicas are still members
    /// of the shards.
    DeleteBeforeRemovalCommits,
    /// A shard retires although one of its voters has not confirmed its copy.
    RetireWithoutAllVoters,
    /// A node stores the vote of a split's child before the child's manifest.
    VoteBeforeChildFiles,
    /// A retired shard is deleted before all shards have the new table and all its nodes have its children.
    DeleteParentEarly,
}

thread_local! {
    /// The bug that is injected on this thread.
    pub static PLANTED: std::cell::Cell<Option<InjectedBug>> = const { std::cell::Cell::new(None) };
}

/// Whether this deliberate bug is enabled in the current test.
pub fn is_planted(plant: InjectedBug) -> bool {
    PLANTED.get() == Some(plant)
}
