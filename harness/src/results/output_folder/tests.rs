//! Tests which names an output folder counts as Squall's own.

use super::*;

fn take(dir: &Path, names: &[&str]) -> Result<OutputFolder> {
    OutputFolder::for_job(dir, "--out", names)
}

fn refusal(dir: &Path, names: &[&str]) -> String {
    take(dir, names).err().expect("the folder is refused").to_string()
}

#[test]
fn a_name_is_free_again_once_squall_has_removed_or_another_has_changed_it() {
    let dir = tempfile::tempdir().unwrap();
    let folder = take(dir.path(), &["running", "summary.md"]).unwrap();
    folder.create_dir("running").unwrap();
    folder.write("summary.md", "one").unwrap();
    folder.write("summary.md", "two").unwrap();
    folder.remove("running");
    drop(folder);
    take(dir.path(), &["running", "summary.md"]).unwrap();

    fs::create_dir(dir.path().join("running")).unwrap();
    fs::write(dir.path().join("summary.md"), "mine").unwrap();
    assert!(refusal(dir.path(), &["running/0"]).contains("running` is in the way"));
    assert!(refusal(dir.path(), &["summary.md"]).contains("summary.md` is in the way"));
}

#[test]
fn removal_leaves_what_others_have_added_at_any_level() {
    let dir = tempfile::tempdir().unwrap();
    let folder = take(dir.path(), &["failures"]).unwrap();
    let holder = folder.create_dir("failures/search-0-0").unwrap();
    let run = RunDirectory::create(&holder, "raft", 1).unwrap();
    fs::write(run.history(), "").unwrap();
    let notes = [&dir.path().join("failures"), &holder, run.root()].map(|it| it.join("notes.md"));
    for path in &notes {
        fs::write(path, "mine").unwrap();
    }
    folder.remove("failures");
    assert!(notes.iter().all(|path| path.exists()));
    assert_eq!(files::names_in(run.root()), ["notes.md"]);

    for path in &notes {
        fs::remove_file(path).unwrap();
    }
    folder.remove("failures");
    assert!(!dir.path().join("failures").exists());
}

#[test]
fn a_second_job_is_kept_out_and_a_job_without_results_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("out");
    let first = take(&out, &[]).unwrap();
    assert!(refusal(&out, &[]).contains("another job is writing"));
    drop(first);
    assert!(!out.exists());
}

#[test]
fn a_line_that_was_cut_off_spoils_no_later_one() {
    let dir = tempfile::tempdir().unwrap();
    take(dir.path(), &[]).unwrap().write("one", "1").unwrap();
    let list = dir.path().join(RECORD_FILE);
    fs::write(&list, fs::read_to_string(&list).unwrap() + "\n[\"tw").unwrap();
    take(dir.path(), &[]).unwrap().write("two", "2").unwrap();
    take(dir.path(), &["one", "two"]).unwrap();
}

#[test]
fn without_a_list_only_the_names_beside_a_marker_are_squalls() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("steps")).unwrap();
    for name in ["plan.toml", "steps/000.toml", "steps/mine.toml", "shrink.json"] {
        fs::write(dir.path().join(name), "{}").unwrap();
    }
    assert!(refusal(dir.path(), &["plan.toml"]).contains("plan.toml"));

    fs::write(dir.path().join("shrink.json"), r#"{"squall_shrink": 1}"#).unwrap();
    take(dir.path(), &["plan.toml"]).unwrap().remove("steps");
    assert_eq!(files::names_in(&dir.path().join("steps")), ["mine.toml"]);
    take(dir.path(), &["plan.toml", "shrink.json"]).unwrap();
}
