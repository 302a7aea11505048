//! Runs `docs/operations/migrate.md` as written.

use skein_test_support::has_programs;

use super::column;
use crate::support::manual::Operator;

const PAGE: &str = include_str!("../../../../docs/operations/migrate.md");

#[test]
fn an_sqlite_database_is_imported_and_topped_up() {
    if !has_programs(&["sqlite3"]) {
        return;
    }
    let mut operator = Operator::new();
    for (variable, port) in [("SKEIN_LISTEN", 7400), ("SKEIN_SERVER", 7400), ("SKEIN_HTTP", 7401)] {
        operator.export(variable, &operator.localize(&format!("127.0.0.1:{port}")));
    }
    operator.export("SKEIN_JOURNAL__FILE_BYTES", "4MiB");
    operator.run(concat!("sqlite3 old.db < '", env!("CARGO_MANIFEST_DIR"), "/sample/old-chat.sql'"));
    operator.follow(PAGE, &["Export the tables"]);
    let checked = operator.follow(PAGE, &["Check the files"]);
    assert!(!checked.contains("not imported"), "{checked}");
    operator.follow(PAGE, &["Import"]);
    operator.retry("skein health --data-dir skein-data");

    operator.run("echo 'correct horse' | skein login ann --password-stdin");
    let listed = operator.json("skein conversations");
    let birds = listed.iter().find(|listed| listed["name"] == "Birds").unwrap();
    assert_eq!((&birds["members"], &birds["unread"]), (&3.into(), &0.into()));
    let history = operator.json(&format!("skein history --group {}", birds["conversation"]));
    assert_eq!(column(&history, "text"), ["Geese, heading north!", "That is called a \"skein\".\n\n雁行 in Japanese."]);

    operator.run("sqlite3 old.db \"INSERT INTO messages VALUES (5, 2, 2, '2024-01-02 03:04:05', 'Yes', 3, 0)\"");
    operator.follow(PAGE, &["Export the tables"]);
    operator.follow(PAGE, &["Top up on the day of the move"]);
    let history = operator.json("skein history --with ben");
    assert_eq!(column(&history, "text"), ["Lunch?", "Yes"]);
    assert_eq!(column(&history, "sent_at"), ["2021-11-23T12:00:00.000Z", "2024-01-02T03:04:05.000Z"]);
}
