//! Enforces repository rules that the compiler cannot: allowed dependencies, layers, names, module
//! headers, and that documents name only existing files.

#[path = "tidy/commands.rs"]
mod commands;
#[path = "tidy/excuses.rs"]
mod excuses;
#[path = "tidy/imports.rs"]
mod imports;
#[path = "tidy/layers.rs"]
mod layers;
#[path = "tidy/names.rs"]
mod names;
#[path = "tidy/typed_record.rs"]
mod typed_record;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Each crate's directory, with the workspace crates and external packages it may depend on (see
/// ARCHITECTURE.md). Development dependencies count too.
const ALLOWED: &[(&str, &[&str], &[&str])] = &[
    ("checker/record", &[], &["serde", "serde_json", "strum"]),
    (
        "checker/history",
        &["squall-record"],
        &[
            "hashbrown",
            "insta",
            "memchr",
            "rand",
            "rand_chacha",
            "rustc-hash",
            "serde",
            "serde_json",
            "thiserror",
        ],
    ),
    (
        "checker/import",
        &["squall-history"],
        &[
            "base64",
            "chrono",
            "encoding_rs_io",
            "flate2",
            "hex",
            "insta",
            "memchr",
            "rand",
            "rand_chacha",
            "rustc-hash",
            "serde",
            "serde_json",
        ],
    ),
    (
        "checker",
        &["squall-history", "squall-import", "squall-record"],
        &[
            "chrono",
            "divan",
            "flate2",
            "insta",
            "memchr",
            "rand",
            "rand_chacha",
            "rustc-hash",
            "serde",
            "serde_json",
            "strum",
            "thiserror",
        ],
    ),
    (
        "nemeses",
        &[],
        &[
            "divan",
            "fuser",
            "insta",
            "ipnet",
            "libc",
            "nix",
            "object",
            "procfs",
            "rand",
            "rand_chacha",
            "rustix",
            "schemars",
            "serde",
            "serde_json",
            "tempfile",
            "thiserror",
            "tracing",
        ],
    ),
    (
        "node",
        &["squall-record"],
        &[
            "anyhow",
            "clap",
            "crc32fast",
            "insta",
            "rand",
            "rand_chacha",
            "rustix",
            "serde",
            "serde_json",
            "tempfile",
            "thiserror",
            "tokio",
            "tracing",
            "tracing-subscriber",
        ],
    ),
    (
        "workloads",
        &["squall-checker"],
        &["insta", "rand", "rand_chacha", "schemars", "serde", "serde_json"],
    ),
    (
        "harness",
        &["squall-checker", "squall-nemeses", "squall-node", "squall-record", "squall-workloads"],
        &[
            "aho-corasick",
            "memchr",
            "anstream",
            "anstyle",
            "anyhow",
            "base64",
            "bytes",
            "bytesize",
            "cc",
            "chrono",
            "clap",
            "clap_complete",
            "clap_mangen",
            "comfy-table",
            "cpio",
            "divan",
            "fallible-iterator",
            "flate2",
            "form_urlencoded",
            "fuser",
            "h2",
            "hdrhistogram",
            "hex",
            "http-body-util",
            "hyper",
            "hyper-util",
            "indicatif",
            "insta",
            "libc",
            "libtest-mimic",
            "litemap",
            "maud",
            "md-5",
            "mysql_common",
            "nix",
            "once_cell",
            "percent-encoding",
            "postgres-protocol",
            "procfs",
            "prost-reflect",
            "protox",
            "quick-junit",
            "quick-xml",
            "rand",
            "rand_chacha",
            "regex",
            "ring",
            "rustix",
            "rustls-native-certs",
            "ruzstd",
            "schemars",
            "serde",
            "serde_json",
            "sha2",
            "shlex",
            "simple-dns",
            "strsim",
            "strum",
            "tar",
            "tempfile",
            "textwrap",
            "thiserror",
            "tokio",
            "tokio-rustls",
            "toml",
            "toml_writer",
            "tracing",
            "tracing-subscriber",
        ],
    ),
];

/// Source patterns for I/O, clocks and threads, which the checker must not use.
const FORBIDDEN_IN_CHECKER: &[&str] = &[
    "std::fs",
    "std::net",
    "std::process",
    "Instant::now",
    "SystemTime",
    "std::thread",
    "thread::",
];

/// The only checker file that may start threads. Its results do not depend on scheduling.
const MAY_START_THREADS: &str = "checker/history/src/parallel.rs";

/// The only directories allowed at the top level, apart from hidden ones.
const TOP_LEVEL_DIRS: &[&str] =
    &["harness", "workloads", "nemeses", "checker", "node", "results", "docs", "target"];

fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the harness stands in the workspace")
        .to_owned()
}

fn find_files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut pending = vec![dir.to_owned()];
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(&dir).expect("folders of the repository can be read") {
            let path = entry.expect("entries can be read").path();
            let name = path.file_name().expect("entries have names").to_string_lossy().into_owned();
            if path.is_dir() && !path.is_symlink() {
                // Skip build output, results, and hidden directories other than `.ci`.
                let skipped = name == "target"
                    || (name.starts_with('.') && name != ".ci")
                    || path == workspace_root().join("results");
                if !skipped {
                    pending.push(path);
                }
            } else if path.extension().is_some_and(|found| found == extension) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn relative_path(path: &Path) -> String {
    path.strip_prefix(workspace_root()).expect("it is in the repository").display().to_string()
}

/// Returns the names in every `[…dependencies]` table of a manifest.
fn dependencies(manifest: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut inside = false;
    for line in manifest.lines().map(str::trim) {
        if let Some(table) = line.strip_prefix('[') {
            let table = table.trim_end_matches(']');
            inside = table.ends_with("dependencies");
            if let Some((_, name)) = table.split_once("dependencies.") {
                names.insert(name.to_owned());
            }
        } else if inside && let Some((name, _)) = line.split_once('=') {
            names.insert(name.trim().trim_end_matches(".workspace").to_owned());
        }
    }
    names
}

#[test]
fn crates_have_only_the_dependencies_that_the_architecture_allows() {
    let mut problems = Vec::new();
    for (dir, ours, packages) in ALLOWED {
        let found = dependencies(&read(&workspace_root().join(dir).join("Cargo.toml")));
        assert!(!found.is_empty(), "{dir}: the test must see dependencies to judge them");
        for name in found {
            let (kind, allowed) =
                if name.starts_with("squall") { ("crate", ours) } else { ("package", packages) };
            if !allowed.contains(&name.as_str()) {
                problems.push(format!(
                    "{dir}/Cargo.toml: {kind} `{name}` is not allowed there (harness/tests/tidy.rs, ALLOWED)"
                ));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn the_checker_uses_no_clock_file_network_or_thread() {
    let mut problems = Vec::new();
    let mut sources = find_files(&workspace_root().join("checker/src"), "rs");
    for part in ["history", "import", "record"] {
        sources.extend(find_files(&workspace_root().join("checker").join(part).join("src"), "rs"));
    }
    assert!(sources.len() > 5, "the test must see the checker's sources");
    for path in sources {
        let text = read(&path);
        let code = imports::non_test_tokens(&text).concat();
        for word in FORBIDDEN_IN_CHECKER {
            let allowed = word.contains("thread") && relative_path(&path) == MAY_START_THREADS;
            if code.contains(word) && !allowed {
                problems.push(format!("{}: `{word}`: the checker is pure", relative_path(&path)));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn only_the_command_line_and_the_console_print_to_stdout() {
    let mut problems = Vec::new();
    for path in find_files(&workspace_root().join("harness/src"), "rs") {
        let name = relative_path(&path);
        let text = read(&path);
        let code = imports::non_test_tokens(&text).concat();
        // The sandbox's processes communicate through their standard output, which is a pipe.
        let may_print =
            ["harness/src/cli", "harness/src/support/console", "harness/src/host/sandbox"]
                .iter()
                .any(|prefix| name.starts_with(prefix));
        if !may_print && ["println!", "print!(", "stdout()"].iter().any(|word| code.contains(word))
        {
            problems.push(format!("{name}: prints; only the command line and the console may"));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn every_source_file_starts_with_a_module_header() {
    let mut problems = Vec::new();
    for (dir, _, _) in ALLOWED {
        for path in find_files(&workspace_root().join(dir), "rs") {
            if !read(&path).starts_with("//! ") {
                problems.push(format!(
                    "{}: begin with a `//!` line that says what the file is",
                    relative_path(&path)
                ));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// `.ci/run` leaves out the nightly tests with `--skip NAME`, which also matches longer names.
#[test]
fn skipping_a_nightly_test_skips_no_other_test() {
    let (mut nightly, mut others) = (Vec::new(), Vec::new());
    for path in find_files(&workspace_root(), "rs") {
        let text = read(&path);
        for (attribute, line) in text.lines().zip(text.lines().skip(1)) {
            let Some(reason) = attribute.trim_start().strip_prefix("#[ignore = ") else { continue };
            let name = line.split_once("fn ").and_then(|(_, rest)| rest.split_once('('));
            let (name, _) = name.expect("`#[ignore]` is the last attribute of a test");
            let list = if reason.starts_with("\"nightly:") { &mut nightly } else { &mut others };
            list.push(name.to_owned());
        }
    }
    assert!(!nightly.is_empty() && !others.is_empty(), "the test must see ignored tests");
    others.retain(|name| nightly.iter().any(|skipped| name.contains(skipped)));
    assert!(others.is_empty(), "CI would skip these, too: {others:?}");
}

#[test]
fn the_top_level_has_only_the_allowed_directories() {
    let problems: Vec<String> = fs::read_dir(workspace_root())
        .expect("the repository can be read")
        .map(|entry| entry.expect("entries can be read"))
        .filter(|entry| entry.path().is_dir())
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .filter(|name| !name.starts_with('.') && !TOP_LEVEL_DIRS.contains(&name.as_str()))
        .collect();
    assert!(problems.is_empty(), "folders that may not stand at the top: {}", problems.join(", "));
}

/// Files that the manual tells its readers to create.
const USER_FILES: &[&str] = &[
    "squall.toml",
    "gate.toml",
    "maelstrom.toml",
    "sentinel.toml",
    "ssh.toml",
    "triage.toml",
    "NAME.toml",
];

/// Returns the code spans and link targets in `text` that look like paths in this repository.
fn paths_named_in(text: &str) -> Vec<String> {
    let mut named = Vec::new();
    let mut words: Vec<&str> = text.split('`').skip(1).step_by(2).collect();
    words.extend(text.split("](").skip(1).filter_map(|rest| rest.split(')').next()));
    for word in words {
        let path = word.split('#').next().unwrap_or_default().trim_start_matches("./");
        let first = path.split('/').next().unwrap_or_default();
        let ours = ALLOWED.iter().any(|(dir, _, _)| *dir == first)
            || [".ci", ".github", "results"].contains(&first);
        let plain = path.chars().all(|c| c.is_ascii_alphanumeric() || "._-/{},".contains(c));
        let root_file = !path.contains('/')
            && [".md", ".toml"].iter().any(|end| path.ends_with(end))
            && !USER_FILES.contains(&path)
            && plain;
        if (ours && path.contains('/') && plain) || root_file {
            named.push(path.to_owned());
        }
    }
    named
}

/// Expands `a/{b,c}/d` to `a/b/d` and `a/c/d`.
fn expand_braces(path: &str) -> Vec<String> {
    match (path.find('{'), path.find('}')) {
        (Some(open), Some(close)) if open < close => path[open + 1..close]
            .split(',')
            .flat_map(|middle| {
                expand_braces(&format!("{}{middle}{}", &path[..open], &path[close + 1..]))
            })
            .collect(),
        _ => vec![path.to_owned()],
    }
}

#[test]
fn documents_name_only_files_that_exist() {
    let mut problems: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let documents = find_files(&workspace_root(), "md");
    assert!(
        documents.iter().any(|path| path.ends_with("README.md")),
        "the test must see the README"
    );
    for document in documents {
        let document_dir = document.parent().expect("files have folders").to_owned();
        for path in paths_named_in(&read(&document)).iter().flat_map(|path| expand_braces(path)) {
            // Paths in a results directory exist only after a run.
            let is_run_output = path.starts_with("results/") && !path.ends_with(".md");
            if !is_run_output
                && !workspace_root().join(&path).exists()
                && !document_dir.join(&path).exists()
            {
                problems.entry(relative_path(&document)).or_default().push(path);
            }
        }
    }
    assert!(problems.is_empty(), "documents name files that do not exist: {problems:#?}");
}

#[test]
fn finds_a_path_that_does_not_exist_in_a_document() {
    let text = "see `checker/src/{history,nowhere}.rs`, [this](./node/none.md#part) and `cargo test`, `GONE.md`";
    let named: Vec<String> =
        paths_named_in(text).iter().flat_map(|path| expand_braces(path)).collect();
    assert_eq!(
        named,
        ["checker/src/history.rs", "checker/src/nowhere.rs", "GONE.md", "node/none.md"]
    );
}
