//! Build script: sets linker flags that shorten start-up, and embeds the build id.

use std::env::var;
use std::path::Path;
use std::process::Command;

/// Paths whose changes affect the binary, and therefore its build id.
const SOURCES: &[&str] =
    &["src", "Cargo.toml", "../checker", "../nemeses", "../node", "../workloads", "../Cargo.lock"];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    link_at_fixed_address();
    name_build();
}

/// Links the binary as non-PIE. Otherwise the loader applies 55,000 relocations at start-up, which
/// takes as long as checking a small history.
///
/// The flag is set here because `cargo install` does not read `.cargo/config.toml`.
fn link_at_fixed_address() {
    let is = |name: &str, value: &str| var(name).is_ok_and(|found| found == value);
    let is_static = var("CARGO_CFG_TARGET_FEATURE")
        .is_ok_and(|features| features.split(',').any(|feature| feature == "crt-static"));
    if is("CARGO_CFG_TARGET_OS", "linux") && is("CARGO_CFG_TARGET_ENV", "gnu") && !is_static {
        println!("cargo::rustc-link-arg-bins=-no-pie");
        link_unwinder_statically();
    }
}

/// Links `libgcc_eh.a` so that `libgcc_s` need not be loaded, which saves 5 % of a small check.
/// Applies only to native builds with the default linker, if the archive exists.
fn link_unwinder_statically() {
    if var("HOST") != var("TARGET") || var("RUSTC_LINKER").is_ok() {
        return;
    }
    let Ok(found) = Command::new("cc").arg("-print-file-name=libgcc_eh.a").output() else { return };
    let found = String::from_utf8_lossy(&found.stdout);
    let archive = Path::new(found.trim());
    if archive.is_absolute() && archive.is_file() {
        for arg in ["-Wl,--whole-archive", found.trim(), "-Wl,--no-whole-archive"] {
            println!("cargo::rustc-link-arg-bins={arg}");
        }
    }
}

/// Sets `SQUALL_BUILD` to the version, plus the commit in release builds. Debug builds omit the
/// commit, because every commit would otherwise recompile this crate.
fn name_build() {
    let release = var("CARGO_PKG_VERSION").expect("cargo says it");
    let is_optimised = var("PROFILE").is_ok_and(|profile| profile == "release");
    let commit = if is_optimised { commit() } else { None };
    let build = commit.map_or_else(|| release.clone(), |commit| format!("{release}+{commit}"));
    println!("cargo::rustc-env=SQUALL_BUILD={build}");
}

/// Returns the 12-digit commit hash, with `.changed` appended if the sources are modified. Returns
/// `None` outside a git repository that tracks this file.
fn commit() -> Option<String> {
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    let commit = git(&["rev-parse", "--short=12", "HEAD"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    let places = [Some("HEAD".into()), branch, Some("packed-refs".into())];
    let places =
        places.into_iter().flatten().filter_map(|name| git(&["rev-parse", "--git-path", &name]));
    for place in places.chain(SOURCES.iter().map(|source| (*source).to_owned())) {
        // Cargo would rerun the script on every build if a watched file were missing.
        if Path::new(&place).exists() {
            println!("cargo::rerun-if-changed={place}");
        }
    }
    let mut status = vec!["status", "--porcelain", "--untracked-files=no", "--"];
    status.extend(SOURCES);
    let is_changed = git(&status).is_none_or(|changes| !changes.is_empty());
    Some(if is_changed { format!("{commit}.changed") } else { commit })
}

fn git(words: &[&str]) -> Option<String> {
    let said =
        Command::new("git").args(words).output().ok().filter(|said| said.status.success())?;
    Some(String::from_utf8(said.stdout).ok()?.trim().to_owned())
}
