//! How the program is linked, and which build it is.

use std::env::var;
use std::path::Path;
use std::process::Command;

/// What changes the program: the folders of all crates, and the commit.
const SOURCES: &[&str] =
    &["src", "Cargo.toml", "../checker", "../nemeses", "../node", "../workloads", "../Cargo.lock"];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    link_at_fixed_address();
    name_build();
}

/// Otherwise the loader has to correct 55,000 pointers before the first line runs, which takes as long
/// as judging a small history.
///
/// This stands here because `cargo install` does not read `.cargo/config.toml`.
fn link_at_fixed_address() {
    let is = |name: &str, value: &str| var(name).is_ok_and(|found| found == value);
    let is_static = var("CARGO_CFG_TARGET_FEATURE")
        .is_ok_and(|features| features.split(',').any(|feature| feature == "crt-static"));
    if is("CARGO_CFG_TARGET_OS", "linux") && is("CARGO_CFG_TARGET_ENV", "gnu") && !is_static {
        println!("cargo::rustc-link-arg-bins=-no-pie");
        link_unwinder_statically();
    }
}

/// Spares the loader `libgcc_s`, a twentieth of the time of a small check. Only where the system's
/// own compiler links, and has the archive.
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

/// The number of the release and, for optimised programs, the commit. Test programs name no commit, as
/// each commit would then compile this crate again.
fn name_build() {
    let release = var("CARGO_PKG_VERSION").expect("cargo says it");
    let is_optimised = var("PROFILE").is_ok_and(|profile| profile == "release");
    let commit = if is_optimised { commit() } else { None };
    let build = commit.map_or_else(|| release.clone(), |commit| format!("{release}+{commit}"));
    println!("cargo::rustc-env=SQUALL_BUILD={build}");
}

/// The commit, in 12 digits, with a word behind it if the sources differ from it. `None` outside a
/// repository that holds this file.
fn commit() -> Option<String> {
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    let commit = git(&["rev-parse", "--short=12", "HEAD"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    let places = [Some("HEAD".into()), branch, Some("packed-refs".into())];
    let places =
        places.into_iter().flatten().filter_map(|name| git(&["rev-parse", "--git-path", &name]));
    for place in places.chain(SOURCES.iter().map(|source| (*source).to_owned())) {
        // A missing file would have cargo run this each time.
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
