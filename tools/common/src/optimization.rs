//! Whether this binary is optimized, and the warning that it gives if not.
//!
//! Invariant: every Cargo profile compiles this crate at the same optimization level as the server's crates.

use serde::Serialize;

/// Whether this binary was compiled with full optimization. Debug assertions make no difference.
pub fn is_optimized() -> bool {
    is_optimized_level(env!("BUILD_OPT_LEVEL"))
}

/// Prints a warning to stderr, unless this binary is optimized.
pub fn warn() {
    if !is_optimized() {
        eprintln!(
            "skein is not optimized in this build, and runs much slower than a release; build an optimized one \
             with: cargo build --release --locked"
        );
    }
}

/// Serializes a report of speeds, and adds the field `optimized`, which takes the place of the warning.
pub fn to_json(report: &impl Serialize) -> serde_json::Result<String> {
    #[derive(Serialize)]
    struct Labelled<R> {
        #[serde(flatten)]
        report: R,
        optimized: bool,
    }
    serde_json::to_string(&Labelled { report, optimized: is_optimized() })
}

fn is_optimized_level(level: &str) -> bool {
    !matches!(level, "0" | "1")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_levels_0_and_1_are_unoptimized() {
        assert_eq!(["0", "1", "2", "3", "s", "z"].map(is_optimized_level), [false, false, true, true, true, true]);
    }

    #[test]
    fn a_json_report_keeps_its_fields_and_gains_one() {
        let json = to_json(&serde_json::json!({"sends_per_s": 1.5})).unwrap();
        assert_eq!(json, format!(r#"{{"sends_per_s":1.5,"optimized":{}}}"#, is_optimized()));
    }
}
