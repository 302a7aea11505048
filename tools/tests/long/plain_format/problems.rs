//! Every problem is reported with its line and cause, and changes nothing.

use super::{column, conversation, import, messages, run_as};
use crate::support::test_node::{CommandOutput, TestNode};

fn no_server() -> TestNode {
    TestNode::unstarted(tempfile::tempdir().unwrap())
}

/// Checks a dry run of lines that each have the given problem, or none if it is empty.
fn assert_problems(node: &TestNode, lines: &[(&str, &str)]) -> CommandOutput {
    let input: String = lines.iter().map(|(line, _)| format!("{line}\n")).collect();
    let stderr = import(node, &input, &["--dry-run"]).ended_with(1).stderr_text();
    for ((_, cause), number) in lines.iter().zip(1..) {
        let prefix = format!("skein: standard input: line {number}: ");
        let found: Vec<&str> = stderr.lines().filter_map(|line| line.strip_prefix(&prefix)).collect();
        let is_right = found.len() == usize::from(!cause.is_empty()) && found.iter().all(|it| it.contains(cause));
        assert!(is_right, "line {number}: expected {cause:?} in\n{stderr}");
    }
    let refused = import(node, &input, &[]).ended_with(1);
    assert!(!node.data().exists());
    refused
}

#[test]
fn a_dry_run_finds_every_problem_in_json() {
    let node = no_server();
    let outside = tempfile::NamedTempFile::new().unwrap();
    std::os::unix::fs::symlink(outside.path(), node.path("link")).unwrap();
    std::fs::write(node.path("a.txt"), "a").unwrap();
    let message = |more: &str| format!(r#"{{"conversation":"c","sender":"a",{more}}}"#);
    let lines: &[(&str, &str)] = &[
        ("", ""),
        ("// a comment", "expected a JSON object"),
        (&message(&format!(r#""files":{:?}"#, ["a.txt"; 31])), "at most 30 files"),
        (&message(r#""text":"","id":1"#), ""),
        (r#"{"conversation":"c","sender":"a","text":"cut"#, "not closed"),
        (&message(r#""text":"","id":1"#), ""),
        (&message(r#""text":"other","id":1"#), "different message with the id \"1\""),
        ("nonsense", "expected a JSON object"),
        (r#"{"text":"x",}"#, "trailing comma"),
        (r#"{"text":"x","sender":null}"#, "conversation is missing"),
        (&message(r#""body":"x""#), "text is missing"),
        (&message(r#""text":{}"#), "text: expected a string"),
        (&message(&format!(r#""text":"{}""#, "x".repeat(16385))), "limits.text_bytes is 16384"),
        (&message(r#""text":"","id":2,"id":3"#), "id is given twice"),
        (&message(r#""text":"","id":123456789012345678901234"#), "too large to be exact"),
        (&message(r#""text":"","sent_at":"01/02/2021 10:00""#), "is not a time"),
        (&message(r#""text":"","sent_at":43525.4"#), "is not a time"),
        (&message(r#""text":"","sent_at":"2999-01-01 00:00""#), "in the future"),
        (&message(r#""file":"missing.png""#), "not found"),
        (&message(r#""file":"link""#), "is outside"),
        (&message(r#""file":"a.txt","file_type":"text""#), "not a media type"),
        (r#"{"type":"file","conversation":"c","message":9,"file":"a.txt"}"#, "no message \"9\""),
        (r#"{"type":"sticker"}"#, "\"sticker\" is not message"),
        (r#"{"type":"user","id":"a","password_hash":"secret"}"#, "password_hash: not a known form"),
        (r#"{"type":"user","id":"b","external_id":1}"#, ""),
        (r#"{"type":"user","id":"b","name":"Ben"}"#, "different user"),
        (r#"{"type":"user","id":"d","external_id":1}"#, "same external_id"),
        (r#"{"type":"friend","user":"a","friend":"a"}"#, "themselves"),
        (r#"{"type":"member","conversation":"c","user":"a","role":"boss"}"#, "role: \"boss\""),
        (r#"{"type":"conversation","id":"d","direct":"t"}"#, "needs 2 users"),
        (r#"{"conversation":"d","sender":"a","text":"","id":1}"#, "needs 2 users"),
        (r#"{"type":"conversation","id":"e"}"#, ""),
        (r#"{"type":"reaction","message":1,"user":"a","reaction":"x"}"#, "several conversations"),
    ];
    let refused = assert_problems(&node, lines).stderr_text();
    assert!(refused.contains("\"body\" is not imported"), "{refused}");
    assert!(refused.contains("28 problems, which --dry-run lists") && !refused.contains("secret"), "{refused}");
}

#[test]
fn a_dry_run_finds_every_problem_in_csv() {
    let mut lines = vec![
        ("type,id,conversation,sender,text", ""),
        (",1,c,a,\"two", ""),
        ("lines\"", ""),
        ("", ""),
        (",2,c,a,one, two", "cell 6 has no column"),
        (",3,c,a", "ends before the column text"),
        (",4,c,a,\"say \\\"hi\\\"\"", "text follows a closing quote"),
        (",1.23E+17,c,a,x", "rounded by a spreadsheet"),
        ("type,message,user,reaction", ""),
    ];
    let reactions: Vec<String> = (0..32).map(|number| format!("reaction,1,a,r{number}")).collect();
    lines.extend(reactions.iter().map(|line| (line.as_str(), "")));
    lines.extend([("reaction,1,a,more", "32 different reactions"), ("reaction,1,b,r0", "")]);
    assert_problems(&no_server(), &lines);
}

#[test]
fn a_dry_run_warns_about_what_may_be_a_mistake() {
    let input = "conversation,sender,text,reply_to,sent_at\nbirds,a,x,9,\nBirds.,a,x,,2020-01-02 03:04\n";
    let done = import(&no_server(), input, &["--dry-run"]).done();
    for warning in ["line 2: reply_to:", "line 3: times without a zone", "line 3: \"Birds.\" and \"birds\" look alike"]
    {
        assert!(done.stderr_text().contains(warning), "{done}");
    }
}

#[test]
fn an_unreadable_file_stops_even_an_import_that_skips_invalid_lines() {
    let node = no_server();
    for (input, cause) in [
        ("conversation,sender,text\nc,a,ok\nc,a,\"open\nc,a,lost\n", "line 3: a double quote is not closed"),
        ("c,a,no header\n", "CSV whose header row has"),
        ("", "no rows"),
        ("conversation|sender|text\n---|---|---\nc|a|x\n", "line 2: this is a table drawn"),
        ("{\"export\":{\"format\":1}}", "without --from plain"),
    ] {
        let refused = import(&node, input, &["--skip-invalid"]).ended_with(1);
        assert!(refused.stderr_text().contains(cause) && !node.data().exists(), "{refused}");
    }
}

#[test]
fn a_skipped_line_is_reported_and_a_later_run_adds_it_whole() {
    let node = TestNode::new();
    let input = b"conversation,sender,text,file,mood\nc,ann,one,,glad\nc,ann,two,a.txt,\nc,ann,Zo\xeb,,\n";
    let first = import(&node, input, &["--live", "--skip-invalid"]).done();
    for report in ["left out: standard input: line 3: file", "line 4: not UTF-8", "\"mood\" is not imported"] {
        assert!(first.stderr_text().contains(report), "{first}");
    }
    assert_eq!(first.json()[0]["left_out"], 2);
    assert_eq!(column(&messages(&node, "ann", "c"), "kind"), ["text"]);
    std::fs::write(node.path("a.txt"), "a").unwrap();
    import(&node, input, &["--live", "--skip-invalid"]).done();
    assert_eq!(column(&messages(&node, "ann", "c"), "kind"), ["text", "file"]);
}

#[test]
fn a_skipped_line_is_not_replaced_by_defaults() {
    let node = TestNode::new();
    let input = r#"{"type":"user","id":7,"name":"eve","password_hash":"BAD"}
        {"conversation":"files","sender":7,"text":"","id":1}
        {"type":"file","message":1,"file":"BADa.txt"}
        {"conversation":"files","sender":7,"id":2,"file":"a.txt"}
        {"conversation":"files","sender":7,"id":2,"file":"BADa.txt","file_name":"b.txt"}
        {"type":"member","conversation":"private","user":7,"role":"BAD"}
        {"conversation":"private","sender":"gone","text":"bye"}
        {"type":"conversation","id":"pair","direct":true,"created_at":"BAD"}
        {"conversation":"pair","sender":7,"text":"ping"}
        {"conversation":"pair","sender":"gone","text":"pong"}"#;
    std::fs::write(node.path("a.txt"), "a").unwrap();
    let first = import(&node, input, &["--live", "--skip-invalid"]).done();
    assert!(first.json()[0]["left_out"] == 10 && first.json()[0]["conversations"] == 0, "{first}");

    import(&node, input.replace("BAD", ""), &["--live"]).done();
    let with_files = messages(&node, "eve", "files");
    assert_eq!(Vec::from_iter(with_files.iter().map(|it| it["media"].as_array().unwrap().len())), [1, 2]);
    assert_eq!(conversation(&node, "gone", "private"), None);
    assert_eq!(column(&run_as(&node, "eve", &["history", "--with", "gone"]), "text"), ["ping", "pong"]);
}

#[test]
fn a_live_import_and_its_dry_run_check_the_servers_limits() {
    let (node, input) = (TestNode::new(), format!("conversation,sender,text\nc,a,{}\n", "x".repeat(20_000)));
    node.admin(&["cluster", "set", "limits.text_bytes=100"]);
    for args in [&["--live", "--dry-run"][..], &["--live"]] {
        let refused = import(&node, &input, args).ended_with(1);
        assert!(refused.stderr_text().contains("limits.text_bytes is 100"), "{refused}");
    }
    node.admin(&["cluster", "set", "limits.text_bytes=48KiB"]);
    assert_eq!(import(&node, &input, &["--live"]).done().json()[0]["messages"], 1);
}

#[test]
fn a_group_with_more_members_than_the_limit_is_refused_with_the_name_of_the_setting() {
    let (node, input) = (TestNode::new(), "conversation,sender,text\nclub,a,1\nclub,b,2\nclub,c,3\nsmall,a,4\n");
    node.admin(&["cluster", "set", "limits.group_members=2"]);
    std::fs::write(node.path("small.toml"), "[limits]\ngroup_members = 2\n").unwrap();
    for args in [&["--dry-run", "--config", "small.toml"][..], &["--live", "--skip-invalid"]] {
        let refused = import(&node, input, args).ended_with(1);
        assert!(refused.stderr_text().contains(r#""club" has 3 members, but limits.group_members is 2"#), "{refused}");
    }
    node.admin(&["cluster", "set", "limits.group_members=3"]);
    assert_eq!(import(&node, input, &["--live"]).done().json()[0]["messages"], 4);
}
