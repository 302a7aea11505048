//! Decides whether a test that needs another program runs, is skipped or fails.

use std::io::Write;
use std::path::Path;

/// Whether all `programs` are installed. If not, this prints that the test is skipped, and the test should return.
///
/// A missing program fails the test instead if `SKEIN_TEST_REQUIRE_TOOLS=1` is set, or if it was given as a path.
#[must_use]
#[track_caller]
pub fn has_programs(programs: &[&str]) -> bool {
    let Some(missing) = programs.iter().find(|program| !is_installed(program)) else { return true };
    let is_required = std::env::var_os("SKEIN_TEST_REQUIRE_TOOLS").is_some_and(|value| value == "1");
    assert!(!is_required && !missing.contains('/'), "this test needs {missing}, which is not installed");
    // The test harness would hide the output of `eprintln!`, because the test passes.
    let thread = std::thread::current();
    let _ = writeln!(std::io::stderr(), "skipped {}: {missing} is not installed", thread.name().unwrap_or("a test"));
    false
}

fn is_installed(program: &str) -> bool {
    if program.contains('/') {
        return Path::new(program).is_file();
    }
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(|dir| dir.join(program).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_found_by_name_or_by_path() {
        assert!(has_programs(&["sh", "/bin/sh"]));
        assert!(!is_installed("no-such-program"));
    }

    #[test]
    #[should_panic(expected = "this test needs /no/such/minio")]
    fn a_wrong_path_fails_the_test() {
        let _ = has_programs(&["sh", "/no/such/minio"]);
    }
}
