//! The simulation tests. Each runs a cluster, or a bare Raft group, under one kind of fault from several seeds, then
//! heals the faults and checks the invariants. `SKEIN_SEEDS=from..to` chooses the seeds.

mod batching;
mod catch_up;
mod clock_skew;
mod effects;
mod hundred_nodes;
mod membership;
mod mixed_faults;
mod obstacles;
mod outages;
mod placement;
mod placement_rules;
mod plaintext;
mod replica_changes;
mod retries;
mod shutdown;
mod single_voter;
mod snapshots;
mod split;
mod takeover;
mod three_voters;
