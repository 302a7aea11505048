//! Makes the binary smaller: compresses the web files that it embeds, and has the linker merge identical functions and
//! pack relocations.

use std::env::var;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::Compression;
use flate2::bufread::DeflateEncoder;

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    link_compactly();
    let web = PathBuf::from(var("OUT_DIR").map_err(io::Error::other)?).join("web");
    compress_files("web/dist", &web)?;
    compress_files("web/dist-admin", &web.join("admin"))
}

fn compress_files(from: &str, to: &Path) -> io::Result<()> {
    println!("cargo::rerun-if-changed={from}");
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let mut compressed = DeflateEncoder::new(BufReader::new(File::open(entry.path())?), Compression::default());
        io::copy(&mut compressed, &mut File::create(to.join(entry.file_name()))?)?;
    }
    Ok(())
}

fn link_compactly() {
    // A profiler would name a shared function after any one of its copies.
    let is_for_production =
        var("PROFILE").is_ok_and(|profile| profile == "release") && var("DEBUG").is_ok_and(|debug| debug == "false");
    if !is_for_production || !links_with_bundled_lld() {
        return;
    }
    // Every crate compiles its own copy of each generic function that it uses, and many types share their code.
    println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");
    if loads_packed_relocations() {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}

/// Whether the binary is built for this machine, and its glibc is at least 2.36.
fn loads_packed_relocations() -> bool {
    let minor_version = || {
        let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?.stdout;
        String::from_utf8(output).ok()?.trim().strip_prefix("glibc 2.")?.parse::<u32>().ok()
    };
    var("HOST") == var("TARGET") && minor_version().is_some_and(|minor| minor >= 36)
}

/// Whether the linker is the `lld` that rustup's toolchain uses by default on this target. GNU `ld` lacks the option.
fn links_with_bundled_lld() -> bool {
    const TARGET: &str = "x86_64-unknown-linux-gnu";
    let has_other_linker =
        var("RUSTC_LINKER").is_ok() || var("CARGO_ENCODED_RUSTFLAGS").is_ok_and(|flags| flags.contains("link"));
    if has_other_linker || !var("TARGET").is_ok_and(|target| target == TARGET) {
        return false;
    }
    let sysroot = var("RUSTC").ok().and_then(|rustc| Command::new(rustc).args(["--print", "sysroot"]).output().ok());
    let sysroot = sysroot.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default();
    Path::new(&sysroot).join(format!("lib/rustlib/{TARGET}/bin/rust-lld")).exists()
}
