//! The `skein` binary. Only this file depends on the Git commit, so a new commit recompiles nothing else.

/// The commit that this binary was built from. A build without the Git repository can give it in `SKEIN_COMMIT`.
const COMMIT: &str = match option_env!("SKEIN_COMMIT") {
    Some(commit) => commit,
    None => git_version::git_version!(args = ["--always", "--abbrev=12", "--exclude=*"], fallback = "unknown"),
};

fn main() -> std::process::ExitCode {
    skein::run(format!("{} ({COMMIT})", env!("CARGO_PKG_VERSION")).leak())
}
