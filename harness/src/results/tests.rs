//! Tests of creating, naming, opening and updating run directories.

use super::*;
use crate::results::DiagramFiles;

fn noon() -> DateTime<Utc> {
    "2026-02-14T12:00:00Z".parse().unwrap()
}

#[test]
fn names_a_run_by_time_system_and_seed_and_points_latest_at_the_newest() {
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("deep/results");
    let first = RunDirectory::create_with_start_time(&out, "quorum", 7, noon()).unwrap();
    assert_eq!(first.name(), "20260214T120000Z-quorum-seed7");
    let second = RunDirectory::create_with_start_time(&out, "quorum", 7, noon()).unwrap();
    assert_eq!(second.name(), "20260214T120000Z-quorum-seed7-2");
    assert_eq!(
        (first.display_path(), second.display_path()),
        (first.root().into(), second.root().into())
    );
    let latest = RunDirectory::from_path(out.join(LATEST));
    assert_eq!(latest.display_path(), second.root(), "`latest` is another run tomorrow");
    assert_eq!(latest.display_path_of(&latest.witness_text()), second.witness_text());
    let entries: Vec<_> =
        fs::read_dir(&out).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(entries.len(), 3, "two runs and `latest`, nothing in between: {entries:?}");
}

#[test]
fn concurrent_runs_get_distinct_directories() {
    let dir = tempfile::tempdir().unwrap();
    let names: Vec<String> = std::thread::scope(|scope| {
        let started: Vec<_> = (0..16)
            .map(|_| {
                scope.spawn(|| {
                    RunDirectory::create_with_start_time(dir.path(), "etcd", 1, noon())
                        .unwrap()
                        .name()
                })
            })
            .collect();
        started.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let distinct: std::collections::BTreeSet<&String> = names.iter().collect();
    assert_eq!(distinct.len(), 16, "{names:?}");
    assert!(
        names.contains(
            &fs::read_link(dir.path().join(LATEST)).unwrap().to_string_lossy().into_owned()
        )
    );
}

#[test]
fn a_run_that_never_began_leaves_latest_at_the_run_before() {
    let dir = tempfile::tempdir().unwrap();
    let first = RunDirectory::create(dir.path(), "quorum", 1).unwrap();
    first.discard();
    assert!(fs::symlink_metadata(dir.path().join("latest")).is_err(), "there is no run");
    let before = RunDirectory::create(dir.path(), "quorum", 2).unwrap();
    fs::write(before.plan(), r#"{"squall_plan": 1}"#).unwrap();
    RunDirectory::create(dir.path(), "raft", 3).unwrap().discard();
    assert_eq!(RunDirectory::from_path(dir.path().join(LATEST)).display_path(), before.root());
}

#[test]
fn refuses_a_latest_that_is_not_its_own_link() {
    let plants: [fn(&Path) -> io::Result<()>; 3] = [
        |path| fs::create_dir(path),
        |path| fs::write(path, "mine"),
        |path| std::os::unix::fs::symlink("v1.2", path),
    ];
    for plant in plants {
        let dir = tempfile::tempdir().unwrap();
        plant(&dir.path().join(LATEST)).unwrap();
        let error = RunDirectory::create(dir.path(), "quorum", 7).unwrap_err();
        assert!(error.is_usage_error() && error.to_string().contains("latest"), "{error}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing was written");
    }
}

#[test]
fn sanitises_names_that_look_like_paths() {
    for (hostile, expected) in [
        ("../../etc", "_..-..-etc"),
        ("", "_"),
        ("a/b\n\u{1b}[31m", "a-b--[31m".replace('[', "-").as_str()),
    ] {
        assert_eq!(sanitize_file_name(hostile), expected);
    }
    assert_eq!(RunDirectory::from_path("/r").node("..").data(), Path::new("/r/nodes/_../data"));
}

#[test]
fn an_unusable_results_directory_is_a_usage_error_with_a_hint() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("results");
    fs::write(&file, "").unwrap();
    for path in [
        file.as_path(),
        &file.join("below"),
        Path::new("/proc/nope"),
        &dir.path().join("x".repeat(300)),
    ] {
        let error = RunDirectory::create_with_start_time(path, "quorum", 7, noon()).unwrap_err();
        assert!(error.is_usage_error(), "{error:?}");
    }
    let error = RunDirectory::create_with_start_time(&file, "quorum", 7, noon()).unwrap_err();
    assert!(error.to_string().contains("results"), "{error}");
    assert!(error.hint().contains("--out DIR"));
}

#[test]
fn a_full_disk_is_not_the_users_fault() {
    let error = ResultsError::new(Path::new("x"), io::Error::from(io::ErrorKind::StorageFull));
    assert!(!error.is_usage_error());
}

#[test]
fn opens_a_run_by_path_by_name_and_as_latest_and_a_bare_file() {
    let dir = tempfile::tempdir().unwrap();
    let run = RunDirectory::create_with_start_time(dir.path(), "quorum", 7, noon()).unwrap();
    let error = open(Path::new("latest"), dir.path()).unwrap_err();
    assert!(
        matches!(error, ResultsError::NotARun { .. }),
        "a run without a history yet: {error:?}"
    );
    fs::write(run.history(), "").unwrap();
    for named in
        [Path::new("latest"), run.root(), Path::new(&run.name()), &dir.path().join("latest")]
    {
        let input = open(named, dir.path()).unwrap();
        assert_eq!(input, CheckInput::Folder(run.clone()), "{named:?}");
        assert_eq!(input.history_path(), run.history());
    }
    assert_eq!(open(&run.history(), dir.path()).unwrap(), CheckInput::File(run.history()));
    let error = open(Path::new("nosuch"), dir.path()).unwrap_err();
    assert!(
        error.is_usage_error() && error.hint().contains(&dir.path().display().to_string()),
        "{error:?}"
    );
}

#[test]
fn removes_the_witness_of_an_earlier_check() {
    let dir = tempfile::tempdir().unwrap();
    let run = RunDirectory::create_with_start_time(dir.path(), "quorum", 7, noon()).unwrap();
    let mut files = CheckResultFiles {
        verdict: "1\n".into(),
        report: "r\n".into(),
        witness: Some(("w\n".into(), "{}\n".into())),
        picture: Some(DiagramFiles { svg: "s\n".into(), html: "h\n".into() }),
        spacetime: Some(DiagramFiles { svg: "m\n".into(), html: "p\n".into() }),
    };
    run.write_check_result(&files).unwrap();
    assert_eq!(fs::read_to_string(run.witness_text()).unwrap(), "w\n");
    assert_eq!(fs::read_to_string(run.witness_history()).unwrap(), "{}\n");
    assert_eq!(fs::read_to_string(run.witness_picture()).unwrap(), "s\n");
    assert_eq!(fs::read_to_string(run.witness_page()).unwrap(), "h\n");
    assert_eq!(fs::read_to_string(run.spacetime_picture()).unwrap(), "m\n");
    assert_eq!(fs::read_to_string(run.spacetime_page()).unwrap(), "p\n");
    files.witness = None;
    files.spacetime = None;
    files.picture = None;
    files.verdict = "2\n".into();
    run.write_check_result(&files).unwrap();
    assert!(!run.witness_text().exists() && !run.witness_history().exists());
    assert!(!run.witness_picture().exists() && !run.witness_page().exists());
    assert!(!run.spacetime_picture().exists() && !run.spacetime_page().exists());
    assert_eq!(fs::read_to_string(run.verdict()).unwrap(), "2\n");
}
