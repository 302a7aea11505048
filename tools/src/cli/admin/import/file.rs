//! Reads a file of accounts, and recognizes its format from its content.
//!
//! Invariant: the file is read once, within the limits for its lines and for its whole size.

use std::io::Read;

use anyhow::bail;
use skein_input::table::{HEADER_LINES_MAX, Header, Layout, Table};

use super::entry::{AccountEntry, ENTRY_BYTES_MAX};
use super::{json, table};

/// Reads every account.
pub(super) fn read_accounts(input: impl Read) -> anyhow::Result<Vec<AccountEntry>> {
    match Table::<Accounts>::open(input)? {
        Table::Empty => Ok(Vec::new()),
        Table::Json(rows) => json::read(rows),
        Table::Csv(header, rows) => table::read(&header, rows),
        Table::Unrecognized => bail!(
            "expected JSON, or CSV that has a header row with a `name` column in its first {HEADER_LINES_MAX} lines; \
             if `|` separates the columns, remove all but {}",
            table::COLUMN_TITLES
        ),
    }
}

/// The layout of a file of accounts.
struct Accounts;

impl Layout for Accounts {
    /// Enough for more than a million accounts with password hashes.
    const FILE_BYTES_MAX: u64 = 256 << 20;
    const LINE_BYTES_MAX: usize = ENTRY_BYTES_MAX;
    const IS_ONE_DOCUMENT: bool = true;
    const NOT_AN_OBJECT: &str = r#"expected an object such as {"name": "erin"}"#;

    fn choose_header(readings: impl Iterator<Item = Header>) -> Option<Header> {
        // On a tie `max_by_key` picks the last delimiter, so a file with a single column is read as comma-separated.
        readings.filter(table::is_header).max_by_key(|header| header.titles.len())
    }

    fn is_fence(line: &[u8]) -> bool {
        line.starts_with(b"```")
    }
}

#[cfg(test)]
mod tests {
    use gateway::wire::proto::ImportUser;

    use super::*;

    const PASSWORD_HASH: &str = "$x$m=1,t=2";

    fn read_error_message(file: impl AsRef<[u8]>) -> String {
        format!("{:#}", read_accounts(file.as_ref()).unwrap_err())
    }

    #[test]
    fn every_format_gives_the_same_accounts_with_their_lines() {
        let (a, b) =
            (r#"{"name":"Zoë","password_phc":null}"#, format!(r#"{{"name":"b","password_phc":"{PASSWORD_HASH}"}}"#));
        let files = [
            (format!("{{\"name\":\"Zoë\"}}\n\n{b}"), [1, 3]),
            (format!("{}\n{b}\n", a.replace(',', ",\n")), [1, 3]),
            (format!("[{a},{b}]"), [1, 1]),
            (format!("```csv\nname;password_phc\nZoë\nb;{PASSWORD_HASH}\n```\n"), [3, 4]),
            (format!("\n[\n  {a},\n  {b}\n]\n"), [3, 4]),
            (format!("name,password_phc\nZoë,\n\n\nb,\"{PASSWORD_HASH}\"\n"), [2, 5]),
            (format!("[Staff], 2026;;\n;;\nPassword PHC;Name;\n;Zoë;\n;;\n{PASSWORD_HASH};b;\n"), [4, 6]),
            (format!("Username\tpassword_phc\nZoë\nUsername\tpassword_phc\nb\t{PASSWORD_HASH}"), [2, 4]),
            (format!("name|password_phc\nZoë\nb|{PASSWORD_HASH}"), [2, 3]),
            (format!("Staff | Name | Subject\nname;password_phc\nZoë\nb;{PASSWORD_HASH}"), [3, 4]),
            (format!("Name |\nname;password_phc\nZoë\nb;{PASSWORD_HASH}"), [3, 4]),
            (format!("Staff | Name\n{{draft}}\nname;password_phc\n\"Zoë\n\"\nb; \"{PASSWORD_HASH}\""), [4, 6]),
            (format!("sep=;\n\"name\"; \"password_phc\"\n Zoë ;\nb; \"{PASSWORD_HASH}\""), [3, 4]),
        ];
        for (file, [first, second]) in files {
            let entry = |line, name: &str, phc: &str| AccountEntry {
                line,
                account: ImportUser { name: name.into(), password_phc: phc.into(), ..ImportUser::default() },
            };
            let windows = format!("\u{feff}{}", file.replace('\n', "\r\n"));
            let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
            for saved in [file.as_bytes(), windows.as_bytes(), &utf16, file.replace('\n', "\r").as_bytes()] {
                assert_eq!(
                    read_accounts(saved).unwrap(),
                    [entry(first, "Zoë", ""), entry(second, "b", PASSWORD_HASH)],
                    "{file}"
                );
            }
        }
    }

    #[test]
    fn a_file_may_have_no_accounts() {
        for file in ["", "\n", "[ ]", "name\r\n"] {
            assert_eq!(read_accounts(file.as_bytes()).unwrap(), []);
        }
    }

    #[test]
    fn an_error_names_the_line_and_the_cause() {
        let cases = [
            ("{\"name\":\"a\"}\nnonsense\n", "line 2: expected an object"),
            ("{\"name\":\"a\"}\n{\"name\":\"b\",\"password\":\"clear\"}\n", "line 2: unknown field `password`"),
            ("{\"name\":\"a\"}\n{\"name\":\"b\"\n{\"name\":\"c\"}", "line 2: "),
            ("[{\"name\":\"a\"},\n{\"name\":\"b\"}", "line 2: expected `,` or `]`"),
            ("[\"a\"]", "line 1: expected an object"),
            ("[]\n[]", "line 2: text after the end"),
            ("erin\nfrank\n", "header row with a `name` column"),
            ("id|name|subject\n1|a|b\n", "line 1: unknown column \"id\""),
            ("Staff\nname,password\na,b\n", "line 2: unknown column \"password\""),
            ("name|email\na|b\n", "if `|` separates the columns, remove all but name,"),
            ("name|external_id|email\na|b|c\n", "line 1: unknown column \"email\""),
            ("name,username\na,b\n", "line 1: column \"username\" is given twice"),
            ("name,password_phc\na,$x$m=1,t=2\n", "line 2: cell 3 has no column"),
            ("name\n\"a\nb\n", "line 2: a double quote is not closed"),
            ("name\n\"a\nb\"\n", "line 2: a quote is not closed"),
            ("name\n\"ab\"cd\n", "line 2: text follows a closing quote"),
            ("| name |\n|---|\n| a |\n", "line 2: this is a table drawn"),
            ("{\"name\":5}", "line 1: invalid type"),
            ("{\"\\u001b\":5}", "line 1: unknown field `\\u{1b}`"),
            ("name\na\nname\nb", "line 3: repeats the header row"),
            ("name;issuer;subject\na;i;2,48E+11", "line 2: the subject \"2,48E+11\" was rounded"),
        ];
        for (file, cause) in cases {
            assert!(read_error_message(file).contains(cause), "{cause}: {}", read_error_message(file));
        }
        assert!(read_error_message(b"name\nZo\xeb\n").contains("line 2: not UTF-8"));
    }

    #[test]
    fn only_a_json_array_file_may_exceed_the_line_length_limit() {
        let endless = format!("{{\"name\":\"{}\"}}", "x".repeat(ENTRY_BYTES_MAX));
        assert!(read_error_message(&endless).contains("line 1: longer than"));
        assert!(read_error_message(format!("[{endless}]")).contains("line 1: the account is longer than"));
        let array = format!("[{}]", vec!["{\"name\":\"a\"}"; 2000].join(","));
        assert_eq!(read_accounts(array.as_bytes()).unwrap().len(), 2000);
    }
}
