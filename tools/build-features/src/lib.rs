//! An empty crate that selects the features of the libraries which macros and build scripts use.
//!
//! Cargo selects those apart from the features of the product. A command that also names this crate therefore reuses
//! the workspace's macros and build scripts, and still gives the other crate only the features that it selects itself.
//! `.ci/run tree` fails if a feature is missing here.
