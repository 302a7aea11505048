//! Search in a cluster with placed shards.

use serde_json::json;
use skein_test_support::wait_for_blocking;

use super::{INDEXED, UNLIMITED, find, index_holds};
use crate::backend_api::post;
use crate::split::api::Api;
use crate::split::{split, start_with};

#[test]
fn indexes_follow_splits_moves_and_erasures_and_a_lost_shard_is_named() {
    let mut cluster = start_with(1, vec![INDEXED.into(), UNLIMITED.into()]);
    let api = Api::new(&cluster, 1);
    let ann = api.create_user("ann".into());
    for peer in (0..12).map(|number| api.create_user(format!("peer-{number}"))) {
        let word = if peer.name == "peer-0" { "quokka" } else { "wombat" };
        peer.send(&ann.open(&peer), &format!("pear {word} {}", peer.name));
    }
    let mut expected = find(&ann, "pear");
    assert_eq!(expected.len(), 12);

    split(&cluster, "0");
    assert_eq!(find(&ann, "pear"), expected);
    cluster.join(4, 1);
    cluster.wait_until_ready(4);
    cluster.run("status --wait");
    cluster.command("move --shard 2 --from 1 --to 4 --wait").done();
    let through = |node| Api { http: cluster.machines[&node].http.clone(), key: api.key.clone() };
    (1..=4).for_each(|node| assert_eq!(find(&through(node).user("ann"), "pear"), expected, "node {node}"));
    let indexes = |node| [0, 1, 2].map(|shard| cluster.data(node).join(format!("search/{shard:05}.sqlite")).exists());
    wait_for_blocking("the indexes to move", || {
        indexes(1) == [false, true, false] && indexes(4) == [false, false, true]
    });

    assert!(index_holds(&cluster.data(2), "quokka"));
    assert_eq!(cluster.env.admin(&["user", "erase", "peer-0"])[0]["done"], true);
    (1..=4).for_each(|node| assert!(!index_holds(&cluster.data(node), "quokka"), "node {node}"));
    expected.retain(|text| !text.contains("quokka"));
    assert_eq!(find(&ann, "pear"), expected);

    let moderator = super::api(&cluster.env).key;
    [3, 4].into_iter().for_each(|node| cluster.kill(node));
    wait_for_blocking("shard 2 and its parent to be named", || {
        post(&api.http, &moderator, None, "message.search", json!({"query": "pear"}))["missing_slots"] == json!([0, 2])
    });
}
