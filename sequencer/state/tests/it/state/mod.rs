//! Tests of the shard state machine: its rules, the counterexamples that models found for weaker rules, and property
//! tests over random logs.

mod aborted_imports;
mod accounts;
mod backend;
mod bans;
mod bots;
mod changes;
mod clocks;
mod dedup;
mod direct;
mod effects;
mod extra_and_pins;
mod followers;
mod former_members;
mod group_edits;
mod group_model;
mod groups;
mod imports;
mod levels;
mod lifetimes;
mod log;
mod media;
mod merges;
mod metadata;
mod moderation;
mod people;
mod personal;
mod place_index;
mod prefetch;
mod properties;
mod push_tokens;
mod rebuild;
mod refusals;
mod removals;
mod rows;
mod sends;
