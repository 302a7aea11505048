//! `skein plan`: its output with the built-in costs, and its refusals.

use crate::support::binary::skein_binary;
use crate::support::test_node::{CommandOutput, run_to_exit, unconfigured};

fn plan(args: &[&str]) -> CommandOutput {
    let mut command = unconfigured(skein_binary());
    command.args(["plan", "--messages-per-second=18000000", "--online=100000000"]).args(args);
    run_to_exit(command, b"")
}

#[test]
fn the_manual_shows_the_plan_that_the_built_in_costs_give() {
    let manual = include_str!("../../../docs/scaling.md");
    let printed = plan(&[]).done().stdout_text();
    assert!(printed.contains("first limit") && manual.contains(&printed), "docs/scaling.md should show:\n{printed}");
}

#[test]
fn single_messages_need_more_cpu_than_the_batches_that_the_manual_compares_them_with() {
    let [single, batched] =
        [&["-o=json"][..], &["-o=json", "--batched"]].map(|args| plan(args).done().json().remove(0));
    let cores = [&single, &batched]
        .map(|plan| plan["resources"][0]["used"].as_f64().unwrap() * plan["nodes"].as_f64().unwrap());
    assert!(cores[0] > cores[1], "{cores:?}");
    let size = format!("{} nodes and {} shards", batched["nodes"], batched["shards"]);
    assert!(include_str!("../../../docs/scaling.md").contains(&size), "docs/scaling.md should say: {size}");
    plan(&["--batched", "--costs=costs.json"]).ended_with(2);
}

#[test]
fn bad_input_is_refused_with_the_reason() {
    for (flag, why) in [
        ("--replicas=4", "must be 3 or 5"),
        ("--utilization=1.5", "at most 1"),
        ("--recipients=NaN", "must be a number above 0"),
        ("--node-memory=0", "must be above 0"),
        ("--session=0s", "must be above 0"),
    ] {
        let refused = plan(&[flag]).ended_with(2);
        assert!(refused.stderr_text().contains(why), "{refused}");
    }
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("costs.json");
    let no_clusters =
        r#"{"release_build":true,"replicas":3,"shards":18,"batch":64,"rate":1,"message_bytes":200,"clusters":[]}"#;
    for (text, why) in [("{}", "is not the output of `skein bench scale"), (no_clusters, "at least two clusters")] {
        std::fs::write(&file, text).unwrap();
        let refused = plan(&["--costs", file.to_str().unwrap()]).ended_with(1);
        assert!(refused.stderr_text().contains(why), "{refused}");
    }
}
