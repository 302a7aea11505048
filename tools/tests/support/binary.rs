//! Chooses the `skein` binary that the tests run.

use std::path::Path;
use std::sync::LazyLock;

/// The binary that Cargo built with the tests. It is for the few tests that are about an unoptimized build.
pub const CARGO_BINARY: &str = env!("CARGO_BIN_EXE_skein");

/// The file that `SKEIN_TEST_BINARY` names, or else [`CARGO_BINARY`].
///
/// That file must be a `dev` build of the same sources and features, in which more crates may be at level 1. No server
/// takes the variable for a setting, because the tests pass on no `SKEIN_*` variable.
pub fn skein_binary() -> &'static str {
    static BINARY: LazyLock<String> = LazyLock::new(|| {
        let Some(file) = std::env::var("SKEIN_TEST_BINARY").ok().filter(|file| !file.is_empty()) else {
            return CARGO_BINARY.to_owned();
        };
        // Commands run in other directories, and those of the manual find the binary by its name.
        let path = Path::new(&file);
        assert!(
            path.is_absolute() && path.ends_with("skein") && path.is_file(),
            "SKEIN_TEST_BINARY must be the absolute path of a file named skein, but is {file}"
        );
        file
    });
    &BINARY
}
