//! Tests that input with a byte order mark, CRLF, UTF-16 or other quirks of editors and shells gives the same result as
//! clean input.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;

use serde_json::Value;

use crate::support::test_node::{CommandOutput, TestNode, run_to_exit};

/// The text as Notepad saves it: with a byte order mark and CRLF.
fn with_bom_and_crlf(text: &str) -> String {
    format!("\u{feff}{}", text.replace('\n', "\r\n"))
}

/// The text as Windows PowerShell redirects it to a file.
fn utf16(text: &str) -> Vec<u8> {
    with_bom_and_crlf(text).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

fn unstarted() -> TestNode {
    TestNode::unstarted(tempfile::tempdir().unwrap())
}

fn import_users(env: &TestNode, file: impl AsRef<[u8]>, flags: &[&str]) -> CommandOutput {
    let data = env.data();
    let args = ["user", "import", "/dev/stdin", "-o", "json", "--data-dir", data.to_str().unwrap()];
    env.run_with_input(&[&args[..], flags].concat(), file.as_ref())
}

fn account_exists(env: &TestNode, name: &str) -> bool {
    env.run(&["token", "mint", name, "--data-dir", env.data().to_str().unwrap()]).0.status.success()
}

fn assert_output_contains(output: &CommandOutput, phrases: &[&str]) {
    for phrase in phrases {
        assert!(output.stderr_text().contains(phrase), "{phrase}: {output}");
    }
}

#[test]
fn a_password_file_gives_the_password_as_typed() {
    let env = TestNode::new();
    env.run_with_input(&["register", "dora", "--password-stdin"], with_bom_and_crlf("correct horse\n").as_bytes())
        .done();
    env.run_with_input(&["login", "dora", "--password-stdin"], b"correct horse").done();
    env.run_with_input(&["login", "dora", "--password-stdin"], &utf16("correct horse\n")).done();
    env.run_with_input(&["login", "dora", "--password-stdin"], with_bom_and_crlf("wrong horse\n").as_bytes())
        .ended_with(3);
}

#[test]
fn a_password_that_was_registered_with_its_byte_order_mark_still_signs_in() {
    let env = TestNode::new();
    env.run(&["call", "account.register", r#"{"name": "dora", "password": "\ufeffcorrect horse"}"#]).done();
    env.run_with_input(&["login", "dora", "--password-stdin"], with_bom_and_crlf("correct horse\n").as_bytes()).done();
}

#[test]
fn a_token_from_a_windows_file_signs_in() {
    let env = TestNode::new();
    let mut command = env.skein(&["conversations"]);
    command.env("SKEIN_TOKEN", with_bom_and_crlf(&env.mint("alice")));
    run_to_exit(command, b"").done();
}

#[test]
fn piped_messages_and_requests_are_read_as_typed() {
    let env = TestNode::new();
    env.sign_in("alice");
    for saved in [with_bom_and_crlf("one\nZoë 🦆\n").into_bytes(), utf16("one\nZoë 🦆\n"), gzip("one\nZoë 🦆")]
    {
        env.run_with_input(&["send", "--to", "bob"], &saved).done();
    }
    env.run_with_input(&["chat", "--with", "bob"], &utf16("one\nZoë 🦆\n")).done();
    assert_eq!(env.texts(), ["one", "Zoë 🦆"].repeat(4));
    let found = env.run_with_input(&["call", "user.find", "-", "-o", "json"], &utf16("{\"names\": [\"bob\"]}\n"));
    assert_eq!(found.done().json()[0]["users"][0]["name"], "bob");
}

#[test]
fn a_user_import_is_fully_validated_before_anything_changes() {
    let env = TestNode::new();
    let good: String = (0..300).map(|number| format!("{{\"name\":\"p{number}\"}}\n")).collect();
    assert_output_contains(&import_users(&env, format!("{good}{{\"name\":"), &[]).ended_with(1), &["line 301: "]);
    let bad = [
        (r#"{"name":"P7"}"#, "a duplicate of \"p7\" on line 8"),
        (r#"{"name":"pl"}"#, "looks like \"p1\" on line 2"),
        (r#"{"name":"Ian"}"#, ""),
        (r#"{"name":"lan"}"#, "looks like \"Ian\" on line 303"),
        (r#"{"name":"b0b"}"#, "name_taken"),
        (r#"{"name":"a/b"}"#, "bad_name"),
        (r#"{"name":"x","password_phc":"clear"}"#, "argon2id"),
        (r#"{"name":"y","issuer":"i"}"#, "given together"),
        (r#"{"name":"bob"}"#, ""),
        (r#"{"name":"BOB"}"#, "a duplicate of \"bob\" on line 309"),
        (r#"{"name":"Straße"}"#, ""),
        (r#"{"name":"STRASSE"}"#, "a duplicate of \"Straße\" on line 311"),
    ];
    let file = format!("{good}{}", bad.map(|(line, _)| line).join("\n"));
    let report = import_users(&env, &file, &["--match-existing"]).ended_with(3).stderr_text();
    for ((_, cause), line) in bad.into_iter().zip(301..) {
        let reported = report.lines().find(|text| text.starts_with(&format!("skein: line {line}: ")));
        assert_eq!(reported.is_some_and(|text| text.contains(cause)), !cause.is_empty(), "line {line}: {report}");
    }
    assert!(report.contains("9 of 312 accounts were refused") && !account_exists(&env, "p0"), "{report}");

    assert_eq!(import_users(&env, &file, &["--skip-refused", "--match-existing"]).ended_with(3).json().len(), 303);
    assert!(account_exists(&env, "p299") && account_exists(&env, "Ian") && !account_exists(&env, "lan"));
}

#[test]
fn a_dry_run_lists_the_accounts_of_a_spreadsheet_and_creates_none() {
    let env = TestNode::new();
    let sheet = utf16("Staff\t\t\nName\tIssuer\tSubject\nZoë\thttps://a\t1\nalice\t\t\nZoë\thttps://b\t1\n");
    assert_output_contains(&import_users(&env, &sheet, &[]).ended_with(3), &["\"alice\"", "--match-existing"]);
    let planned = import_users(&env, &sheet, &["--dry-run", "--match-existing"]).done();
    assert_output_contains(&planned, &["1 accounts would be created, 1 already exist"]);
    assert!(!account_exists(&env, "Zoë"));
    let (planned, imported) = (planned.json(), import_users(&env, &sheet, &["--match-existing"]).done().json());
    assert_eq!((&planned[0]["user"], &planned[1]), (&Value::from(""), &imported[1]));
    assert_eq!(imported[0], imported[2], "one account has both identities");
    assert_eq!(import_users(&env, &sheet, &["--match-existing"]).done().json(), imported);

    let taken = import_users(&env, "name,issuer,subject\nu,https://a,1\nv,https://a,2\nw,https://a,2", &[]);
    assert_output_contains(&taken.ended_with(3), &["already linked to another account", "a duplicate of line 3"]);
    assert!(!account_exists(&env, "u") && !account_exists(&env, "v"));
}

#[test]
fn an_import_links_an_existing_account_only_if_it_is_known_to_be_the_same_person() {
    let env = TestNode::new();
    let line = |name: &str, subject: &str| format!("name,issuer,subject\n{name},https://a,{subject}\n");
    import_users(&env, line("alice", "1"), &[]).ended_with(3);
    let request = r#"{"users": [{"name": "alice", "issuer": "https://a", "subject": "1"}]}"#;
    assert_eq!(
        env.admin(&["call", "admin.import_users", request])[0]["refusals"][0]["error"]["code"],
        fanout::Code::NameTaken.number()
    );
    import_users(&env, line("erin", "1"), &[]).done();
    import_users(&env, line("erin", "2"), &[]).done();
    import_users(&env, line("Erin", "3"), &[]).ended_with(3);
    import_users(&env, line("alice", "3"), &["--match-existing"]).done();
    import_users(&env, line("alice", "3"), &[]).done();
}

#[test]
fn an_export_imports_however_it_was_saved_but_not_if_its_content_changed() {
    let env = TestNode::new();
    env.sign_in("alice");
    env.send("hello Zoë");
    let clean = String::from_utf8(env.export("clean.jsonl")).unwrap();
    let forms = |text: &str| {
        let plain =
            [with_bom_and_crlf(text), text.trim_end().to_owned(), text.replace('\n', " \n\n")].map(String::into_bytes);
        plain.into_iter().chain([utf16(text), gzip(text)])
    };
    let file = env.path("saved.jsonl");
    for (saved, changed) in forms(&clean).zip(forms(&clean.replace("hello", "hullo"))) {
        std::fs::write(&file, &saved).unwrap();
        for source in [file.to_str().unwrap(), "/dev/stdin"] {
            let mut copy = unstarted();
            let data = copy.data();
            copy.run_with_input(&["import", source, "--dev", "--data-dir", data.to_str().unwrap()], &saved).done();
            copy.start();
            assert_eq!(String::from_utf8(copy.export("again.jsonl")).unwrap(), clean);
        }
        let refused = env.run_with_input(&["import", "-", "--dry-run", "--data-dir", "unused"], &changed);
        assert_output_contains(&refused.ended_with(1), &["checksum"]);
    }
}

#[test]
fn an_export_reports_which_data_it_omits() {
    let env = TestNode::new();
    let (data, out) = (env.data(), env.path("all.jsonl"));
    let (data, out) = (data.to_str().unwrap(), out.to_str().unwrap());
    let export = || env.run(&["export", "--format", "jsonl", "--out", out, "--data-dir", data]).done();
    assert!(!export().stderr_text().contains("webhooks"));

    let receiver = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/hook", receiver.local_addr().unwrap());
    let set = ["webhook", "set", "audit", &url, "--secret-stdin", "--data-dir", data];
    env.run_with_input(&set, with_bom_and_crlf(&format!("whsec_{}\n", "A".repeat(32))).as_bytes()).done();
    env.sign_in("alice");
    env.run(&["call", "device.register", r#"{"device": "phone", "provider": "log", "token": "t"}"#]).done();
    assert_output_contains(&export(), &["webhooks (1)", "audit", "sessions (", "push tokens (1)"]);
}

#[test]
fn certificates_saved_on_windows_serve_and_are_trusted() {
    let dir = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (cert, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    std::fs::write(&cert, with_bom_and_crlf(&made.cert.pem())).unwrap();
    std::fs::write(&key, utf16(&made.signing_key.serialize_pem())).unwrap();
    std::fs::set_permissions(&key, PermissionsExt::from_mode(0o600)).unwrap();
    let (cert, key) = (format!("tls.cert={}", cert.display()), format!("tls.key={}", key.display()));
    let env = TestNode::with(dir, ["--set", &cert, "--set", &key].map(String::from).into());
    let mut login = env.skein(&["login", "alice", "--ca", "/dev/stdin"]);
    login.env("SKEIN_PASSWORD", "alice-demo");
    run_to_exit(login, &utf16(&made.cert.pem())).done();
}

#[test]
fn a_tilde_is_the_home_directory_unless_a_directory_of_that_name_is_in_use() {
    let env = unstarted();
    let run = |args: &[&str], input: &str| {
        let mut command = env.skein(args);
        command.current_dir(env.dir.path()).env("HOME", env.path("home"));
        run_to_exit(command, input.as_bytes()).done()
    };
    run(&["config", "init-keys", "--data-dir=~/skein"], "");
    assert!(env.path("home/skein/keys/admin.pem").exists() && !env.path("~").exists());
    let check = || run(&["config", "check", "--config", "/dev/stdin"], "data_dir = \"~/skein\"");
    assert!(check().stdout_text().contains(env.path("home/skein").to_str().unwrap()));

    std::fs::create_dir_all(env.path("~/skein")).unwrap();
    let kept = check();
    assert!(kept.stdout_text().contains("data in ~/skein"), "{kept}");
    assert_output_contains(&kept, &["warning", "stays in use"]);
}

#[test]
fn flags_report_how_an_ambiguous_time_was_read() {
    let env = unstarted();
    let (backups, data) = (env.path("none"), env.data());
    let (backups, data) = (backups.to_str().unwrap(), data.to_str().unwrap());
    let restore = |at| env.run(&["backup", "restore", backups, "--data-dir", data, "--at", at]);
    assert_output_contains(&restore("2026-11-23 12:00").ended_with(1), &["UTC is assumed", "no backups"]);
    assert!(!restore("2026-11-23T12:00:00+01:00").ended_with(1).stderr_text().contains("UTC"));
    assert_output_contains(&restore("11/23/2026 12:00").ended_with(2), &["such as"]);
    assert_output_contains(
        &env.run(&["backup", "save", backups, "--timeout", "10M"]).ended_with(2),
        &["months", "minutes"],
    );
}
