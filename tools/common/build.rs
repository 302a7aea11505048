//! Passes the optimization level to `src/optimization.rs`. Cargo tells it only to build scripts.

fn main() -> Result<(), std::env::VarError> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=BUILD_OPT_LEVEL={}", std::env::var("OPT_LEVEL")?);
    Ok(())
}
