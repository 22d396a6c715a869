//! Checks that the top-level modules of `harness`, `checker` and `nemeses` import each other in one
//! direction only. ARCHITECTURE.md describes the folders of `harness`.
//!
//! Test code may import any module. The only other exception is [`STORED`]. Code that uses a
//! re-export at the crate root depends on the module that the re-export points to.

use std::collections::BTreeSet;

use super::imports::{PathReference, references};
use super::{find_files, read, workspace_root};

/// Each layered crate with its modules. A module may use only the modules listed before it.
const LAYERED_CRATES: &[(&str, &[&str])] =
    &[("harness", HARNESS_LAYERS), ("checker", CHECKER_LAYERS), ("nemeses", NEMESES_LAYERS)];

/// The names under which `checker` re-exports the crates below it.
const REEXPORTED_CRATES: &[&str] = &["squall_history", "history", "formats"];

/// The module that reads the data of earlier releases. Any layer may call it to get its own types.
const STORED: &str = "stored";

/// The modules of `harness/src`, lowest layer first. Each may use only those before it.
const HARNESS_LAYERS: &[&str] =
    &["support", "host", "results", "stores", "plan", "run", "report", "jobs", "cli"];

/// The top-level modules of `checker/src` and the crates that it re-exports, lowest layer first.
const CHECKER_LAYERS: &[&str] = &[
    "squall_history",
    "history",
    "verdict",
    "model",
    "invariants",
    "linearizability",
    "siblings",
    "staleness",
    "online",
    "transactions",
    "trace",
    "finding",
    "note",
    "feeds",
    "check",
    "formats",
    "files",
];

/// The top-level modules of `nemeses/src`, lowest layer first.
const NEMESES_LAYERS: &[&str] = &[
    "awake",
    "ordered",
    "shorthand",
    "error",
    "group_guard",
    "process_table",
    "pidfd",
    "process_exits",
    "program",
    "deadline",
    "seccomp",
    "netns",
    "netlink",
    "capability",
    "compose",
    "target",
    "partition",
    "link_quality",
    "topology",
    "gates",
    "switch",
    "link_control",
    "network",
    "fabric",
    "relay",
    "probe",
    "effect",
    "process",
    "clock",
    "disk",
    "syscalls",
    "limits",
    "balancer",
    "world",
    "fault",
    "receipt",
];

/// Allowed dependencies between the jobs in `harness/src/jobs`, as (user, used). A job that no other
/// uses can be removed by deleting its directory.
const JOB_DEPENDENCIES: &[(&str, &str)] =
    &[("fuzz", "shrink"), ("gate", "compare"), ("trends", "fuzz")];

/// The directories of `harness/src/jobs` that every job may use.
const SHARED_BY_JOBS: &[&str] = &["checking", "drive", "measure", "pack", "sim"];

/// A source file: its path relative to the crate's `src` directory, and its text.
type SourceFile = (String, String);

/// One use of an item by a source file.
struct ItemDependency<'a> {
    file: &'a str,
    /// The path of the file's module.
    module: Vec<&'a str>,
    /// The path of the item, after following the re-exports at the crate root.
    target: Vec<&'a str>,
}

/// Reads the source files of a crate's library, except those that contain only tests.
fn library_sources(crate_directory: &str) -> Vec<SourceFile> {
    let source = workspace_root().join(crate_directory).join("src");
    let mut sources = Vec::new();
    for path in find_files(&source, "rs") {
        let name = path.strip_prefix(&source).expect("the file is in `src`").display().to_string();
        let is_test = module_path(&name).iter().any(|it| *it == "tests" || it.ends_with("_tests"));
        if name != "main.rs" && !is_test {
            sources.push((name, read(&path)));
        }
    }
    sources
}

fn module_path(file: &str) -> Vec<&str> {
    let segments = file.trim_end_matches(".rs").split('/');
    segments.filter(|segment| file != "lib.rs" && *segment != "mod").collect()
}

/// Returns the dependencies of all files except the crate root, which is above every layer.
fn item_dependencies(sources: &[SourceFile]) -> Vec<ItemDependency<'_>> {
    let (mut reexports, mut dependencies) = (Vec::new(), Vec::new());
    for (file, text) in sources {
        let module = module_path(file);
        for PathReference { target, alias } in references(&module, text) {
            if module.is_empty() {
                reexports.extend(alias.map(|alias| (alias, target)));
            } else {
                dependencies.push(ItemDependency { file, module: module.clone(), target });
            }
        }
    }
    for ItemDependency { target, .. } in &mut dependencies {
        // Each re-export is followed at most once, because `pub use kill::kill` matches its result.
        let mut unused: Vec<_> = reexports.iter().collect();
        while let Some(index) = unused.iter().position(|(alias, _)| target.starts_with(alias)) {
            let (alias, original) = unused.remove(index);
            target.splice(..alias.len(), original.iter().copied());
        }
    }
    dependencies
}

/// Returns one message for each module without a layer and for each forbidden import.
fn layer_violations(sources: &[SourceFile], layers: &[&str]) -> BTreeSet<String> {
    let layer = |module: &str| layers.iter().position(|name| *name == module);
    let mut violations = BTreeSet::new();
    for (file, _) in sources {
        if let Some(module) =
            module_path(file).first().filter(|it| **it != STORED && layer(it).is_none())
        {
            violations.insert(format!("`{module}` has no layer in harness/tests/tidy/layers.rs"));
        }
    }
    for ItemDependency { file, module, target } in item_dependencies(sources) {
        let (user, used) = (module[0], target.first().copied().unwrap_or("crate"));
        if used != STORED
            && layer(user).is_some_and(|own| layer(used).is_none_or(|other| other > own))
        {
            violations.insert(format!("{file}: `{user}` may not use `{used}`"));
        }
    }
    violations
}

#[test]
fn modules_use_only_those_below_them() {
    let mut wrong = Vec::new();
    for (directory, layers) in LAYERED_CRATES {
        let sources = library_sources(directory);
        let dependencies = item_dependencies(&sources);
        assert!(dependencies.len() > sources.len(), "{directory}: the test must see imports");
        let violations = layer_violations(&sources, layers);
        wrong.extend(violations.iter().map(|violation| format!("{directory}/src: {violation}")));
        for layer in *layers {
            let is_module = sources.iter().any(|(file, _)| module_path(file).starts_with(&[layer]));
            if !is_module && !REEXPORTED_CRATES.contains(layer) {
                wrong.push(format!("{directory}/src: the module `{layer}` does not exist"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_rules_do_not_name_the_crate_of_the_import() {
    for (file, text) in library_sources("checker") {
        assert!(
            file == "lib.rs" || !text.contains("squall_import"),
            "{file}: use `crate::formats`"
        );
    }
}

#[test]
fn jobs_depend_on_each_other_only_as_listed() {
    let jobs = workspace_root().join("harness/src/jobs");
    let sources = library_sources("harness");
    let mut uses = BTreeSet::new();
    for ItemDependency { module, target, .. } in item_dependencies(&sources) {
        if let (["jobs", inner @ ..], ["jobs", used, ..]) = (&module[..], &target[..])
            && inner.first() != Some(used)
            && jobs.join(used).is_dir()
            && !SHARED_BY_JOBS.contains(used)
        {
            uses.insert((inner.first().copied().unwrap_or("jobs"), *used));
        }
    }
    assert_eq!(uses, JOB_DEPENDENCIES.iter().copied().collect());
}

/// Returns the violations in a crate with the layers `low`, `middle` and `high`, in which
/// `middle/inner.rs` contains `code`.
fn violations_in_example(code: &str) -> Vec<String> {
    let sources = [
        ("lib.rs", "pub use high::{Top, Other as Renamed}; pub use self::low::Bottom;"),
        ("low.rs", ""),
        ("middle/inner.rs", code),
    ];
    let sources = sources.map(|(file, text)| (file.to_owned(), text.to_owned()));
    layer_violations(&sources, &["low", "middle", "high"]).into_iter().collect()
}

#[test]
fn an_import_from_a_higher_layer_is_detected_in_every_notation() {
    for code in [
        "use crate::high::Top;",
        "pub use crate::high::Top;",
        "use crate::{low, high::Top};",
        "use crate::{\n    low::{self, Bottom as _},\n    high::{deep::*, Top},\n};",
        "use crate::Top;",
        "use crate::{Bottom, Renamed};",
        "use super::super::high;",
        "mod nested { use super::super::super::high; }",
        "fn f() { crate::high::run::<u8>(); }",
        "fn f() { crate::low::run::<crate::high::Top>(); }",
        "#[cfg(test)]\nmod tests;\nuse crate::high;",
        "#[cfg(test)]\nmod tests { const BRACE: char = '{'; }\nuse crate::high;",
        "struct S { #[cfg(test)] count: u8, top: crate::Top }",
        "fn f<'a>(_: &'a str) { g('\"', '\\'', \"\\\"//\", r#\"\"\\\"#); crate::high::run(); }",
    ] {
        let expected = ["middle/inner.rs: `middle` may not use `high`"];
        assert_eq!(violations_in_example(code), expected, "{code}");
    }
}

#[test]
fn lower_layers_tests_comments_and_stored_data_are_not_violations() {
    for code in [
        "use crate::{Bottom, low::high, middle};",
        "use super::high;",
        "mod nested { use super::super::high; }",
        "pub(super) fn f() {} pub(in crate::middle) fn g() {}",
        "#[cfg(test)]\nuse crate::high;",
        "#[cfg(test)]\nmod tests { fn f() {} use crate::high; }",
        "/// See [`crate::high`].\nconst TEXT: &str = \"crate::high\"; /* crate::high */",
        "use crate::stored::Old;",
    ] {
        assert_eq!(violations_in_example(code), [""; 0], "{code}");
    }
}

#[test]
fn a_module_without_a_layer_is_a_violation() {
    let violations = layer_violations(&[("new.rs".to_owned(), String::new())], &["low"]);
    assert_eq!(violations.len(), 1, "{violations:?}");
}
