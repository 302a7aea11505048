//! A small run of `skein bench room`. The timings are ignored.

use crate::bench::{numeric_field, run_benchmark};

#[test]
fn every_viewer_receives_or_skips_each_record_and_misses_none_of_the_owners() {
    // A push has at most one of the member's messages, so the others are skipped.
    let flags = "room --viewers 12 --users --receivers 2 --rate 100 --seconds 1 --settle 0 --beside 20 --shards 1 \
                 --set abuse.watch_records=1/1s";
    let report = run_benchmark(&flags.split(' ').collect::<Vec<_>>());
    let [sent, essential, deliveries, skipped] =
        ["sent", "essential_sent", "deliveries", "skipped"].map(|name| numeric_field(&report, name));
    assert_eq!(deliveries + skipped, 12.0 * sent, "{report}");
    assert!(skipped > 0.0 && essential >= 3.0 && deliveries > 12.0 * essential, "{report}");
    assert_eq!(numeric_field(&report, "essential_missed"), 0.0);
    assert_eq!(numeric_field(&report, "records_read_per_msg"), numeric_field(&report, "gateways"), "{report}");
}
