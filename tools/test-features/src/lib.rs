//! An empty crate that depends on every library of the workspace, with every feature that some crate selects.
//!
//! Cargo selects features for the packages named on its command line, so `cargo test -p fanout` would otherwise compile
//! the libraries again. Every crate has this one as a dev-dependency, which leaves the product's features as they are.
//! `.ci/run tree` fails if a library or a feature is missing here.
