//! Runs the manual's upgrade gate on a store with planted upgrade bugs.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::common::{disks_or_skip, exit_code, is_long, require_python};

/// Returns the gate's exit code and output for the two versions of the store with `bug`.
fn run_gate(bug: &str) -> Option<(i32, String)> {
    let squall = disks_or_skip()?;
    require_python();
    let write = |name: &str, text: &str| {
        let path = squall.dir().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a folder of the test");
        fs::write(&path, text).expect("a file of the test");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("a file of the test");
    };
    let store =
        include_str!("../data/upgrade_store.py").replace(r#"BUG = """#, &format!("BUG = {bug:?}"));
    write("old/store", &store);
    write("new/store", &store.replace("\nVERSION = 1", "\nVERSION = 2"));
    write("squall.toml", include_str!("../data/upgrade_store.toml"));
    let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/release.md");
    let manual = fs::read_to_string(manual).expect("the manual");
    let example = manual.split("```").find(|block| block.contains("--upgrade-from old/store"));
    write("gate.toml", example.expect("the example").trim_start_matches("toml"));
    let output = squall.run(&["gate", "gate.toml", "--seed=1"]);
    Some((exit_code(&output), output.text()))
}

#[test]
#[ignore = "nightly: runs five gates of four minutes"]
fn the_upgrade_gate_of_the_manual_finds_four_bugs_and_passes_the_correct_pair() {
    let cases = [("", 0), ("misread", 1), ("dropped", 1), ("default", 1), ("downgrade", 1)];
    for (bug, expected) in cases.into_iter().take(if is_long() { 5 } else { 2 }) {
        let Some((code, text)) = run_gate(bug) else { return };
        assert_eq!(code, expected, "{bug}: {text}");
        assert!(text.contains("version store 2.0; old version store 1.0"), "{text}");
        assert_eq!(text.matches("program under test").count(), 1, "{text}");
    }
}
