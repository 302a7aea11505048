//! The commands that installations rely on. `.ci/checks/install` tests the package and the container files.

use skein_test_support::has_programs;

use crate::support::manual::Operator;

#[test]
fn the_version_names_the_commit() {
    if !has_programs(&["git"]) {
        return;
    }
    let version = Operator::new().run("skein --version");
    let commit = version.strip_prefix(concat!("skein ", env!("CARGO_PKG_VERSION"), " (")).unwrap();
    let commit = commit.strip_suffix(")\n").unwrap();
    let mut git = std::process::Command::new("git");
    git.current_dir(env!("CARGO_MANIFEST_DIR"));
    let mut git_succeeds = |args: &[&str]| git.args(args).output().is_ok_and(|output| output.status.success());
    let is_checkout = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../.git").exists();
    assert_eq!(git_succeeds(&["merge-base", "--is-ancestor", commit, "HEAD"]), is_checkout, "{version}");
}

#[test]
fn bash_completes_subcommands_and_every_command_has_a_manual_page() {
    let mut operator = Operator::new();
    let completed = operator.run(
        "set +eu; source <(skein completions bash)
         COMP_WORDS=(skein backup re) COMP_CWORD=2; _skein skein re backup; echo \"${COMPREPLY[*]}\"",
    );
    assert_eq!(completed, "restore\n");
    let page = operator.run("skein man --out man; test -s man/skein.1; cat man/skein-backup-restore.1");
    assert!(page.contains("\\-\\-cluster\\-config") && page.contains(".SH NOTES\n.nf\nExamples:"), "{page}");
}

#[test]
fn prepared_files_pass_the_configuration_check_and_bad_hosts_create_nothing() {
    if !has_programs(&["cmp", "find"]) {
        return;
    }
    let mut operator = Operator::new();
    for (hosts, cause) in [
        ("a.example,A.example", "twice"),
        ("a.example:7400", "without a port"),
        ("0.0.0.0", "can connect to"),
        ("a,b,c,d,e,f,g,h,i,j", "the maximum is 9"),
    ] {
        let (has_succeeded, output) = operator.try_run(&format!("skein config prepare --out files --hosts {hosts}"));
        assert!(!has_succeeded && output.contains(cause) && !operator.path("files").exists(), "{hosts}: {output}");
    }
    let prepare = "skein config prepare --out files --hosts 127.0.0.1,::1,localhost --shards 2 \
                   --config-dir 'files/{name}' --data-dir 'data \"{name}\"'";
    operator.run(prepare);
    operator
        .run("for name in node-1 node-2 node-3 gateway; do skein config check --config files/$name/skein.toml; done");
    operator.run("cmp files/node-{1,3}/token.pem; cmp files/node-{1,3}/webpush.pem; test ! -e files/gateway/token.pem");
    for node in 1..=3 {
        let config = std::fs::read_to_string(operator.path(&format!("files/node-{node}/skein.toml"))).unwrap();
        assert!(config.contains("\njoin = [\""), "node {node} could start alone after losing its disk");
        assert!(config.contains("\nregistration = \"invite\"\ninvite_codes = [\""), "anybody could register");
    }
    assert_eq!(operator.run("find files -perm /077"), "");
    assert!(operator.try_run(prepare).1.contains("will not be overwritten"));
}

#[test]
fn prepared_files_offer_media_at_the_public_address_and_can_use_s3() {
    let mut operator = Operator::new();
    let prepare = |out: &str, more: &str| {
        format!(
            "skein config prepare --out {out} --config-dir '{out}/{{name}}' --hosts a,b --public-host chat.example {more}"
        )
    };
    operator.run(&prepare("plain", ""));
    let s3 = "--s3-endpoint http://s3:9000 --s3-bucket files --s3-key-id id";
    operator.export("AWS_SECRET_ACCESS_KEY", "");
    for (more, cause) in [
        (s3, "secret key"),
        ("--s3-endpoint http://s3", "--s3-bucket"),
        ("--s3-endpoint http://s3/files", "without a path"),
        ("--public-url chat.example", "https://"),
    ] {
        let (has_succeeded, output) = operator.try_run(&prepare("bad", more));
        assert!(!has_succeeded && output.contains(cause) && !operator.path("bad").exists(), "{more}: {output}");
    }
    operator.export("AWS_SECRET_ACCESS_KEY", "hush");
    assert!(
        !operator.run(&prepare("relayed", &format!("{s3} --public-url https://chat.example/im/"))).contains("need S3")
    );
    operator.run(&prepare("direct", &format!("{s3} --s3-direct")));
    operator.run("for dir in {relayed,direct}/{node-1,gateway}; do skein config check --config $dir/skein.toml; done");
    for (file, text) in [
        ("plain/node-2/skein.toml", "url = \"https://chat.example:7401\""),
        ("relayed/node-2/skein.toml", "url = \"https://chat.example/im\"\nstore = \"s3\"\nrelay_s3 = true"),
        ("relayed/gateway/skein.toml", "wss://chat.example/im/v1/ws"),
        ("relayed/node-2/s3.key", "hush"),
        ("direct/gateway/skein.toml", "endpoint = \"http://s3:9000\""),
    ] {
        assert!(std::fs::read_to_string(operator.path(file)).unwrap().contains(text), "{file}");
    }
    assert!(!operator.path("direct/gateway/s3.key").exists());
}
