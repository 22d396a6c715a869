//! Tests the search for a plan's cluster file in second, nested and moved checkouts.

use std::fs;

use super::*;

const FILE: &str = "port = 1\nrun = 'store $PEERS'\nclient = 'true'\n";

struct Checkouts {
    /// Where the plan was saved. Its directory is deleted unless `files` has it.
    saved: &'static str,
    /// A file with `*` has other contents than the plan's copy.
    files: &'static [&'static str],
    current_dir: &'static str,
    input_dir: &'static str,
}

const SECOND: Checkouts =
    Checkouts { saved: "a/squall.toml", files: &[], current_dir: "b", input_dir: "b" };

/// Returns what a gate and `run --plan` test: a file, a directory, `saved` or `refused`.
fn decide(layout: Checkouts) -> [String; 2] {
    let home = tempfile::tempdir().unwrap();
    let root = home.path().canonicalize().unwrap();
    for name in layout.files {
        let path = root.join(name.trim_end_matches('*'));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, FILE.replace('1', if name.ends_with('*') { "2" } else { "1" })).unwrap();
    }
    let (current_dir, input_dir) = (root.join(layout.current_dir), root.join(layout.input_dir));
    fs::create_dir_all(&current_dir).unwrap();
    fs::create_dir_all(&input_dir).unwrap();
    let saved = ClusterFileSettings::read(&root.join(layout.saved), FILE, 3).unwrap();
    let search = CheckoutSearch::from_dir(&saved, &current_dir, &input_dir);
    let show =
        |path: PathBuf| current_dir.join(path).strip_prefix(&root).unwrap().display().to_string();
    [
        search.current_file().map_or("refused".into(), show),
        search.current_dir("").map_or("refused".into(), |dir| dir.map_or("saved".into(), show)),
    ]
}

#[test]
fn a_second_or_moved_checkout_is_tested_instead_of_the_original() {
    let second = Checkouts { files: &["a/squall.toml", "b/squall.toml"], ..SECOND };
    assert_eq!(decide(second), ["b/squall.toml", "b"]);
    let moved = Checkouts { files: &["b/squall.toml"], ..SECOND };
    assert_eq!(decide(moved), ["b/squall.toml", "b"]);
    let from_outside = Checkouts {
        files: &["a/squall.toml", "b/squall.toml"],
        current_dir: "",
        input_dir: "b/results/run",
        ..SECOND
    };
    assert_eq!(decide(from_outside), ["b/squall.toml", "refused"]);
    let in_subdirectories = Checkouts {
        saved: "a/db/kv.toml",
        files: &["a/db/kv.toml", "b/db/kv.toml", "b/.git"],
        current_dir: "b/ci",
        ..SECOND
    };
    assert_eq!(decide(in_subdirectories), ["b/db/kv.toml", "b/db"]);
}

#[test]
fn a_changed_file_is_the_current_one_only_for_a_gate() {
    let changed = Checkouts { files: &["a/squall.toml", "b/squall.toml*"], ..SECOND };
    assert_eq!(decide(changed), ["b/squall.toml", "refused"]);
    let in_place =
        Checkouts { files: &["a/squall.toml*"], current_dir: "a", input_dir: "a", ..SECOND };
    assert_eq!(decide(in_place), ["a/squall.toml", "saved"]);
}

#[test]
fn a_gate_never_leaves_its_checkout() {
    assert_eq!(decide(Checkouts { files: &["a/squall.toml"], ..SECOND }), ["refused", "saved"]);
}

#[test]
fn a_nested_directory_is_a_copy_a_worktree_or_another_store() {
    let nested = Checkouts { saved: "b/old/squall.toml", ..SECOND };
    let copy = Checkouts { files: &["b/old/squall.toml", "b/squall.toml"], ..nested };
    assert_eq!(decide(copy), ["b/squall.toml", "refused"]);
    let worktree = Checkouts {
        files: &["b/old/squall.toml", "b/old/.git", "b/squall.toml", "b/.git"],
        ..nested
    };
    assert_eq!(decide(worktree), ["b/squall.toml", "b"]);
    let other_store = Checkouts { files: &["b/old/squall.toml", "b/squall.toml*"], ..nested };
    assert_eq!(decide(other_store), ["refused", "saved"]);
}

#[test]
fn a_program_follows_to_the_other_checkout() {
    let moved = |path: &str| path_in_checkout(path.as_ref(), "/a/db".as_ref(), "/x/b/db".as_ref());
    assert_eq!(moved("/a/target/store"), Some("/x/b/target/store".into()));
    assert_eq!(moved("/usr/bin/store"), None);
}

#[test]
fn another_store_of_the_same_repository_is_never_taken_for_the_plans() {
    let in_other_store = |files| Checkouts {
        saved: "a/db/squall.toml",
        files,
        current_dir: "b/other",
        input_dir: "b/other",
    };
    let both = &["a/.git", "a/db/squall.toml", "b/.git", "b/db/squall.toml", "b/other/squall.toml"];
    assert_eq!(decide(in_other_store(both)), ["b/db/squall.toml", "b/db"]);
    assert_eq!(decide(in_other_store(&both[2..]))[0], "refused");
    let renamed = &["a/.git", "a/db/squall.toml", "b/.git", "b/kv/squall.toml", "b/squall.toml*"];
    assert_eq!(decide(in_other_store(renamed))[0], "refused");
}
