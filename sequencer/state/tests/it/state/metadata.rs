//! Cluster metadata.

use skein_state::state::ClusterMetadata;
use skein_state::{Command, Outcome, Refusal};

use super::log::{Log, refused};

fn set_metadata(name: &str, value: Option<&str>) -> Command {
    Command::Tell { name: name.into(), value: value.map(str::to_owned) }
}

#[test]
fn metadata_can_be_replaced_and_removed() {
    let mut log = Log::new();
    for (value, known) in [(Some("here"), Some("here")), (Some("there"), Some("there")), (None, None), (None, None)] {
        assert_eq!(log.one(set_metadata("node/1", value)), Outcome::Done);
        assert_eq!(log.state.facts().get("node/1"), known);
    }
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn metadata_is_bounded_in_length_and_number() {
    let mut log = Log::new();
    assert_eq!(
        log.one(set_metadata("long", Some(&"x".repeat(ClusterMetadata::BYTES_MAX)))),
        refused(Refusal::LimitReached)
    );
    assert_eq!(log.one(set_metadata("", Some("of nobody"))), refused(Refusal::LimitReached));
    for n in 0..ClusterMetadata::MAX {
        assert_eq!(log.one(set_metadata(&format!("gateway/{n}"), Some(""))), Outcome::Done);
    }
    assert_eq!(log.one(set_metadata("one more", Some(""))), refused(Refusal::LimitReached));
    assert_eq!(log.one(set_metadata("gateway/7", Some("busy"))), Outcome::Done, "who is there may say something else");
    assert_eq!(log.one(set_metadata("gateway/7", None)), Outcome::Done);
    assert_eq!(log.one(set_metadata("one more", Some(""))), Outcome::Done);
}
