//! Every spelling of an input gives the same messages.

use std::io::Write;

use super::{column, import, messages};
use crate::support::test_node::TestNode;

const FIRST: &str = r#"{"conversation":7,"sender":"Zoë","sent_at":"2019-03-01T10:00:00.5Z","text":" a, \"b\"\n\n王"}"#;
const SECOND: &str = r#"{"conversation":"7","sender":12,"sent_at":1551434460,"text":"NULL","id":null}"#;
const CSV: &str = "conversation,sender,sent_at,text,reply_to\n\
    7,Zoë,2019-03-01 11:00:00.5+01,\" a, \"\"b\"\"\n\n王\",\\N\n7.0,12,1551434460000,NULL,NULL\n";

/// The messages have no ids, so a spelling that was read differently would add a message.
#[test]
fn files_as_people_save_them_hold_the_same_messages() {
    let node = TestNode::new();
    import(&node, format!("{FIRST}\n{SECOND}\n"), &["--live"]).done();
    let clean = messages(&node, "12", "7");
    assert_eq!(column(&clean, "text"), [" a, \"b\"\n\n王", "NULL"]);
    assert_eq!(column(&clean, "sent_at"), ["2019-03-01T10:00:00.500Z", "2019-03-01T10:01:00.000Z"]);

    let with_delimiter = |delimiter: &str| CSV.replace(',', delimiter).replace(&format!(" a{delimiter}"), " a,");
    let texts = [
        format!("[{SECOND},\n{FIRST}]"),
        format!("```json\n[\n  {},{SECOND}\n]\n```", FIRST.replace(",\"", ",\n    \"")),
        CSV.replace('\n', "\r").replace("Zoë", " Zoe\u{308} "),
        CSV.replace("\n7.0", &format!("\n{}\n7", CSV.lines().next().unwrap())),
        CSV.replace(
            "7.0,12,1551434460000,NULL,NULL",
            "text,sender,conversation,time,files\nNULL,12,7,2019/03/01 10:01,[]",
        ),
        format!("sep=;\n[Chat];;\n{};;;;\n", with_delimiter(";").replace("sent_at", "Sent At")),
        with_delimiter("\t").replace("sender", "senderId").replace("460000", "460000000"),
        with_delimiter("|").replace("2019-03-01 11:00:00.5+01", "1551434400.5"),
        with_delimiter(", ").replace("1551434460000", "2019-03-01 10:01"),
    ];
    let windows = format!("\u{feff}{}", CSV.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(windows.as_bytes()).unwrap();
    for saved in texts.map(String::into_bytes).into_iter().chain([utf16, gzip.finish().unwrap()]) {
        let summary = import(&node, &saved, &["--live"]).done().json().remove(0);
        let counts = (&summary["messages"], &summary["messages_present"]);
        assert_eq!(counts, (&0.into(), &2.into()), "{}", String::from_utf8_lossy(&saved));
    }
    assert_eq!(messages(&node, "12", "7"), clean);
}
