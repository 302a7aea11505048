//! `skein import --from slack`, with exports in the layout that Slack documents.

use std::io::Write;

use serde_json::{Value, json};
use zip::write::SimpleFileOptions;

use super::{column, first_thread, messages, run_as};
use crate::support::test_node::{CommandOutput, TestNode};

fn import_zip(node: &TestNode, entries: &[(String, Vec<u8>)]) -> CommandOutput {
    let (path, data) = (node.path("export.zip"), node.data());
    let mut zip = zip::ZipWriter::new(std::fs::File::create(&path).unwrap());
    for (name, content) in entries {
        zip.start_file(name, SimpleFileOptions::default()).unwrap();
        zip.write_all(content).unwrap();
    }
    zip.finish().unwrap();
    node.run(&[
        "import",
        "--from",
        "slack",
        path.to_str().unwrap(),
        "--live",
        "--data-dir",
        data.to_str().unwrap(),
        "-o",
        "json",
    ])
}

fn export(folder: &str, last_text: &str) -> Vec<(String, Vec<u8>)> {
    let message =
        |user, ts: &str, text| json!({"type": "message", "user": user, "ts": format!("1551434400.{ts}"), "text": text});
    let with = |mut message: Value, field: &str, value: Value| {
        message[field] = value;
        message
    };
    let day = json!([
        with(message("U2", "000050", "<@U2> has joined the channel"), "subtype", json!("channel_join")),
        with(message("U2", "000300", last_text), "thread_ts", json!("1551434400.000100")),
        with(
            message("U1", "000100", "<@U2> see <#C1> &amp; <https://example.org/?a=1&amp;b=2> :duck: `:duck:`"),
            "reactions",
            json!([{"name": "+1::skin-tone-2", "users": ["U2"], "count": 1}])
        ),
        with(
            message("U1", "000200", "notes"),
            "files",
            json!([{"id": "F1", "name": "a.txt"}, {"id": "F2", "name": "b.txt"}])
        ),
    ]);
    let lists = [
        (
            "users.json",
            json!([{"id": "U1", "name": "ann", "profile": {"real_name": "Ann"}}, {"id": "U2", "name": "ben"}]),
        ),
        (
            "channels.json",
            json!([{"id": "C1", "name": "birds", "created": "1551434000", "creator": "U1", "members": ["U1", "U2"]}]),
        ),
        ("dms.json", json!([{"id": "D1", "created": 1551434000, "members": ["U1", "U2"]}])),
        ("birds/2019-03-01.json", day),
        ("D1/2019-03-01.json", json!([message("U2", "000400", "psst <@W9>")])),
        ("FC:F3:Plans/2019-03-02.json", json!([{"user": "W9", "user_profile": {"name": "zed"}}])),
        ("__uploads/F1/a.txt", json!("a file")),
    ];
    lists.map(|(name, list)| (format!("{folder}{name}"), list.to_string().into_bytes())).into()
}

#[test]
fn an_export_is_imported_and_a_later_one_tops_it_up() {
    let node = TestNode::new();
    let summary = import_zip(&node, &export("", "geese")).done().json().remove(0);
    assert_eq!(["users", "messages", "reactions", "files"].map(|count| summary[count].clone()), [2, 4, 1, 1]);
    import_zip(&node, &export("repacked/", "swans")).done();
    let texts = ["@ben see #birds & https://example.org/?a=1&b=2 🦆 `:duck:`", "swans"];
    let all = messages(&node, "ben", "birds");
    assert_eq!(column(&all, "text"), texts);
    assert_eq!(first_thread(&node, "ben", "birds"), ["swans"]);
    // This is "notes\n[file: b.txt]".
    assert_eq!(
        (&all[1]["preview"], &all[1]["content_base64"]),
        (&json!("a.txt"), &json!("bm90ZXMKW2ZpbGU6IGIudHh0XQ=="))
    );
    assert_eq!(column(&run_as(&node, "ann", &["history", "--with", "ben"]), "text"), ["psst @zed"]);
}

#[test]
fn an_organizations_export_is_imported_with_all_its_workspaces_or_refused() {
    let node = TestNode::new();
    let [ann, ben] = ["ann", "ben"].map(|name| json!({"id": name, "name": name}));
    let channel = |id: &str, name: &str, member: &str| json!({"id": id, "name": name, "members": [member]});
    let post =
        |user: &str, text: &str| json!([{"user": user, "ts": format!("1551434400.{:06}", text.len()), "text": text}]);
    let entry = |(name, list): (&str, Value)| (name.to_owned(), list.to_string().into_bytes());
    let entries = [
        ("org_users.json", json!([ann])),
        ("channels.json", json!([channel("C1", "shared", "ann")])),
        ("shared/2019-03-01.json", post("ann", "all")),
        ("teams/east/users.json", json!([ann])),
        ("teams/east/channels.json", json!([channel("C2", "general", "ann")])),
        ("teams/east/general/2019-03-01.json", post("ann", "east")),
        ("teams/west/users.json", json!([ann, ben])),
        ("teams/west/channels.json", json!([channel("C3", "general", "ben"), channel("C1", "shared", "ben")])),
        ("teams/west/general/2019-03-01.json", post("ben", "west")),
        ("teams/west/shared/2019-03-01.json", post("ann", "all")),
    ]
    .map(entry);
    let unlisted = [&entries[..], &[entry(("teams/west/unlisted/2019-03-01.json", post("ben", "lost")))]].concat();
    for (entries, cause) in [(&entries[3..], "several exports"), (&unlisted[..], "teams/west/unlisted/")] {
        let refused = import_zip(&node, entries).ended_with(1);
        assert!(refused.stderr_text().contains(cause), "{refused}");
    }
    import_zip(&node, &entries).done();
    for (user, group, text) in [("ann", "general", "east"), ("ben", "general", "west"), ("ben", "shared", "all")] {
        assert_eq!(column(&messages(&node, user, group), "text"), [text]);
    }
}

#[test]
fn a_later_export_recalls_a_root_that_was_deleted_since() {
    let (node, mut entries) = (TestNode::new(), export("", "swans"));
    import_zip(&node, &entries).done();
    for (day, ts) in [("birds/2019-03-01.json", "1551434400.000100"), ("D1/2019-03-01.json", "1551434400.000400")] {
        let tombstone = json!([{"type": "message", "subtype": "tombstone", "user": "USLACKBOT", "ts": ts}]);
        entries.iter_mut().find(|(name, _)| name == day).unwrap().1 = tombstone.to_string().into_bytes();
    }
    import_zip(&node, &entries).done();
    assert_eq!(column(&messages(&node, "ben", "birds"), "text"), ["swans"]);
    assert!(!format!("{:?}", run_as(&node, "ann", &["history", "--with", "ben"])).contains("psst"));
}

#[test]
fn a_zip_file_that_is_no_export_or_exceeds_its_bounds_is_refused() {
    let node = TestNode::new();
    for (name, content, cause) in [
        ("../users.json", Vec::new(), "leads out of the zip file"),
        ("zeros", vec![0; 100 << 20], "expands more than"),
        ("users.json", b"[{".to_vec(), "users.json"),
        ("readme.txt", Vec::new(), "not a Slack export"),
    ] {
        let refused = import_zip(&node, &[(name.into(), content)]).ended_with(1);
        assert!(refused.stderr_text().contains(cause), "{refused}");
    }
}
