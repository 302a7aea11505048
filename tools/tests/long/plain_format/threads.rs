//! The field `thread`.

use super::{column, first_thread, import, messages};
use crate::support::test_node::TestNode;

const HEADER: &str = "conversation,sender,id,sent_at,text,thread\n";

#[test]
fn replies_join_their_root_in_the_same_run_and_in_a_later_one() {
    let node = TestNode::new();
    // The first reply is above its root and has the same time. The second names the first.
    let rows =
        "g,ben,b,1500000000,one,a\ng,ann,a,1500000000,root,a\ng,ann,c,1500000002,aside,\ng,ann,d,1500000003,two,b\n";
    import(&node, [HEADER, rows].concat(), &["--live"]).done();
    assert_eq!(first_thread(&node, "ben", "g"), ["one", "two"]);

    let rows = "g,ben,e,1500000004,three,a\ng,ben,f,1500000005,four,d\ng,ben,h,1500000006,orphan,gone\n";
    let done = import(&node, [HEADER, rows].concat(), &["--live"]).done();
    let warning = "line 4: left out the thread of a reply: its root has not been imported";
    assert!(done.stderr_text().contains(warning) && done.json()[0]["left_out"] == 1, "{done}");
    assert_eq!(first_thread(&node, "ben", "g"), ["one", "two", "three", "four"]);
    assert_eq!(column(&messages(&node, "ben", "g"), "text").last(), Some(&"orphan"));
}

#[test]
fn a_reply_to_a_deleted_reply_stays_in_the_thread() {
    let (node, header) = (TestNode::new(), "conversation,sender,id,sent_at,text,thread,deleted\n");
    let rows = "g,ann,a,1500000000,root,,\ng,ben,b,1500000001,,a,true\ng,ann,c,1500000002,one,b,\n";
    import(&node, [header, rows, "g,ben,d,1500000003,two,c,\n"].concat(), &["--live"]).done();
    assert_eq!(first_thread(&node, "ben", "g"), ["one", "two"]);

    // The deleted line has lost its sender.
    let later = "g,,d,1500000003,,c,true\ng,ben,e,1500000004,three,d,\n";
    import(&node, [header, rows, later].concat(), &["--live"]).done();
    assert_eq!(first_thread(&node, "ben", "g"), ["one", "three"]);
}

#[test]
fn a_root_that_is_not_earlier_is_refused() {
    let node = TestNode::unstarted(tempfile::tempdir().unwrap());
    let rows = "g,ben,b,1500000000,early,a\ng,ann,a,1500000009,root,\n";
    let refused = import(&node, [HEADER, rows].concat(), &["--dry-run"]).ended_with(1);
    assert!(
        refused.stderr_text().contains("line 2: thread: the root \"a\" is not earlier than this message"),
        "{refused}"
    );
}
