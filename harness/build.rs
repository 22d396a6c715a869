//! Build script: sets linker flags that shorten start-up, embeds the build id, and compiles the
//! library for assertion SDKs.

use std::env::var;
use std::path::Path;
use std::process::Command;

/// Paths whose changes affect the binary, and therefore its build id.
const SOURCES: &[&str] = &[
    "src",
    "zoo",
    "Cargo.toml",
    "../checker",
    "../nemeses",
    "../node",
    "../workloads",
    "../Cargo.lock",
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        println!(
            "cargo::error=Squall needs Linux. Build and run it in a container, such as the one in \
             .devcontainer; see docs/install.md"
        );
        return;
    }
    link_at_fixed_address();
    emit_build_id();
    compile_sdk_library();
}

/// Compiles the shared library that `src/host/sandbox/sdk.rs` embeds.
fn compile_sdk_library() {
    const SOURCE: &str = "src/host/sandbox/voidstar.c";
    println!("cargo::rerun-if-changed={SOURCE}");
    let library = Path::new(&var("OUT_DIR").expect("Cargo sets OUT_DIR")).join("libvoidstar.so");
    let mut build = cc::Build::new();
    build.file(SOURCE).cargo_metadata(false).opt_level(2).debug(false).pic(true);
    // These options keep out the functions that only glibc has.
    build.flag("-ffreestanding").flag("-fno-stack-protector").flag("-U_FORTIFY_SOURCE");
    build.flag_if_supported("-mno-outline-atomics");
    // Linking is a separate step, because Zig finds no C headers when it compiles with -nostdlib.
    let objects = build.compile_intermediates();
    let mut linker = build.get_compiler().to_command();
    linker.args(["-nostdlib", "-shared", "-s", "-Wl,-soname,libvoidstar.so"]).args(objects);
    let status = linker.arg("-o").arg(library).status().expect("a C compiler is installed");
    assert!(status.success(), "cannot link {SOURCE}");
}

/// Links the binary as non-PIE. Otherwise the loader applies 55,000 relocations at start-up, which
/// takes as long as checking a small history.
///
/// The flag is set here because `cargo install` does not read `.cargo/config.toml`.
fn link_at_fixed_address() {
    let env_is = |name: &str, value: &str| var(name).is_ok_and(|found| found == value);
    let is_static = var("CARGO_CFG_TARGET_FEATURE")
        .is_ok_and(|features| features.split(',').any(|feature| feature == "crt-static"));
    if env_is("CARGO_CFG_TARGET_OS", "linux") && env_is("CARGO_CFG_TARGET_ENV", "gnu") && !is_static
    {
        println!("cargo::rustc-link-arg-bins=-no-pie");
        link_unwinder_statically();
    }
}

/// Links the unwinder statically (`libgcc_eh.a`), so that `libgcc_s` is not loaded at start-up.
/// This saves 5 % of the time to check a small history.
///
/// Applies only to native builds with the default linker, and only if the archive exists.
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
fn emit_build_id() {
    let release = var("CARGO_PKG_VERSION").expect("Cargo sets CARGO_PKG_VERSION");
    let is_optimised = var("PROFILE").is_ok_and(|profile| profile == "release");
    let commit = if is_optimised { git_commit_id() } else { None };
    let build = commit.map_or_else(|| release.clone(), |commit| format!("{release}+{commit}"));
    println!("cargo::rustc-env=SQUALL_BUILD={build}");
}

/// Returns the 12-digit commit hash, with `.changed` appended if the sources are modified. Returns
/// `None` outside a git repository that tracks this file.
fn git_commit_id() -> Option<String> {
    run_git(&["ls-files", "--error-unmatch", "build.rs"])?;
    let commit = run_git(&["rev-parse", "--short=12", "HEAD"])?;
    let branch = run_git(&["symbolic-ref", "--quiet", "HEAD"]);
    let git_files = [Some("HEAD".into()), branch, Some("packed-refs".into())];
    let git_files = git_files
        .into_iter()
        .flatten()
        .filter_map(|name| run_git(&["rev-parse", "--git-path", &name]));
    for path in git_files.chain(SOURCES.iter().map(|source| (*source).to_owned())) {
        // Cargo would rerun the script on every build if a watched file were missing.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    let mut status = vec!["status", "--porcelain", "--untracked-files=no", "--"];
    status.extend(SOURCES);
    let is_changed = run_git(&status).is_none_or(|changes| !changes.is_empty());
    Some(if is_changed { format!("{commit}.changed") } else { commit })
}

fn run_git(args: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
