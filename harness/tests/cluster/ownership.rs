//! Plants a user's file under every name that a command writes, and expects it to survive.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use crate::checkouts::{expect, python_cluster_or_skip, shell, write_checkout};
use crate::common::{Squall, exit_code};

struct WritingCommand {
    /// The arguments. The command writes to the directory `out`.
    line: &'static str,
    /// The names that it removes again, or writes only in other cases.
    further_names: &'static [&'static str],
}

const CAMPAIGN_NAMES: &[&str] = &["failures", "known.jsonl", "plans", "shrunk.jsonl", "smaller"];

const QUICK_COMMANDS: [WritingCommand; 8] = [
    WritingCommand { line: "run --seed 1 --out out", further_names: &[] },
    WritingCommand {
        line: "fuzz raft --sim --runs 1 --seed 1 --out out",
        further_names: &["running", "plans"],
    },
    WritingCommand { line: "merge shard --out out", further_names: CAMPAIGN_NAMES },
    WritingCommand {
        line: "shrink latest --runs 1 --jobs 1 --to out",
        further_names: &["others", "running"],
    },
    WritingCommand {
        line: "gate gate.toml --seed 1 --out out",
        further_names: &["unfinished.jsonl"],
    },
    WritingCommand { line: "demo etcd-3.4.3 --recorded --out out", further_names: &["1"] },
    WritingCommand { line: "init --out out", further_names: &[] },
    WritingCommand { line: "man out", further_names: &[] },
];

const SLOW_COMMANDS: [WritingCommand; 4] = [
    WritingCommand { line: "replay results/latest --out out", further_names: &[] },
    WritingCommand {
        line: "compare squall.toml --faults none --runs 1 --seed 1 --out out",
        further_names: &["unfinished.jsonl"],
    },
    WritingCommand {
        line: "bisect latest --good HEAD~ --to out",
        further_names: &["running", "tree"],
    },
    WritingCommand {
        line: "fuzz squall.toml --runs 1 --faults none --budget 20s --seed 1 --out out",
        further_names: CAMPAIGN_NAMES,
    },
];

/// A repository with a buggy store, a failed run, a gate file and a shard of a campaign.
fn project() -> Option<Squall> {
    let squall = python_cluster_or_skip()?;
    write_checkout(squall.dir(), "bug");
    let gate = "squall_gate = 1\n[[check]]\nname = 'c'\nrun = 'squall.toml'\nruns = 1";
    fs::write(squall.dir().join("gate.toml"), gate).expect("a file");
    expect(&squall, ".", "run --seed 1", 1);
    expect(&squall, ".", "fuzz raft --sim --runs 1 --seed 1 --shard 0/1 --out shard", 0);
    Some(squall)
}

/// Returns the contents of each file below `dir`.
fn snapshot(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a directory").flatten() {
        if entry.file_type().expect("a type").is_dir() {
            files.extend(snapshot(&entry.path()));
        } else {
            files.insert(entry.path(), fs::read(entry.path()).unwrap_or_default());
        }
    }
    files
}

fn plant(path: &Path) {
    fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
    fs::write(path, "mine\n").expect("a file");
}

fn assert_destroys_nothing(squall: &Squall, command: &WritingCommand) {
    let out = squall.dir().join("out");
    let line = command.line;
    let run = || shell(squall, ".", &format!("\"$SQUALL\" {line}"));

    // Other files do not disturb the command, also if they appear inside its own directories.
    let mut planted = vec![out.join("unrelated.txt")];
    plant(&planted[0]);
    let first = run();
    assert!(exit_code(&first) < 254, "{line}: {}", first.text());
    let mut names = BTreeSet::from_iter(command.further_names.iter().map(|it| (*it).to_owned()));
    for entry in fs::read_dir(&out).expect("the output").flatten() {
        names.insert(entry.file_name().into_string().expect("UTF-8"));
        if entry.path().is_dir() {
            planted.push(entry.path().canonicalize().expect("a path").join("notes.md"));
        }
    }
    planted.iter().for_each(|path| plant(path));
    let second = run();
    assert_eq!(exit_code(&second), exit_code(&first), "{line}: {}", second.text());
    for path in &planted {
        assert_eq!(fs::read_to_string(path).ok().as_deref(), Some("mine\n"), "{line}: {path:?}");
    }

    // A run and a build log can take another name.
    names.retain(|it| !it.contains("-seed") && it != "build.txt" && it != "unrelated.txt");
    assert!(!names.is_empty(), "{line}");
    let step = if line.starts_with("man") { 10 } else { 1 };
    for name in names.iter().step_by(step) {
        for path in [out.join(name), out.join(name).join("mine")] {
            fs::remove_dir_all(&out).expect("it is removed");
            plant(&path);
            let before = snapshot(&out);
            for refused in [run(), run()] {
                assert_eq!(exit_code(&refused), 254, "{line}: {path:?}: {}", refused.text());
                assert!(refused.stderr.contains(&format!("out/{name}")), "{}", refused.text());
            }
            assert_eq!(snapshot(&out), before, "{line}");
        }
    }
    fs::remove_dir_all(&out).expect("it is removed");
}

#[test]
#[ignore = "slow: runs eight commands many times"]
fn no_command_destroys_a_file_that_it_did_not_make() {
    let Some(squall) = project() else { return };
    for command in &QUICK_COMMANDS {
        assert_destroys_nothing(&squall, command);
    }
}

#[test]
#[ignore = "slow: repeats jobs on real clusters, and needs git"]
fn no_long_job_destroys_a_file_that_it_did_not_make() {
    let Some(squall) = project() else { return };
    let commit = "git -c user.name=a -c user.email=a@example.org commit -q -m change";
    let script =
        format!("git init -q && {commit} --allow-empty && git add store.py mode.txt && {commit}");
    assert_eq!(exit_code(&shell(&squall, ".", &script)), 0);
    for command in &SLOW_COMMANDS {
        assert_destroys_nothing(&squall, command);
    }
}

#[test]
#[ignore = "slow: takes several seconds"]
fn no_command_replaces_its_input_or_writes_into_a_users_folder() {
    let Some(squall) = project() else { return };
    let mine = squall.dir().join("mine");
    for name in ["report.html", "report.json", "verdict.json", "witness.txt"] {
        plant(&mine.join(name));
    }
    for name in ["history.jsonl", "plan.json"] {
        fs::copy(squall.latest().join(name), mine.join(name)).unwrap();
    }
    fs::hard_link(mine.join("history.jsonl"), mine.join("link.html")).unwrap();
    expect(&squall, ".", "pack latest --to run.tar.gz", 0);
    expect(&squall, ".", "check run.tar.gz", 1);
    plant(&squall.dir().join(format!("{}.tar.gz", squall.latest().file_name().unwrap().display())));
    let before = snapshot(squall.dir());

    expect(&squall, ".", "check mine", 1);
    for line in [
        "report mine",
        "pack mine",
        "pack latest",
        "check mine --report mine/link.html",
        "check - --proof mine/history.jsonl <mine/history.jsonl",
        "check latest --report results/latest/plan.json",
        "check run.tar.gz --picture run.tar.gz",
        "pack run.tar.gz --to run.tar.gz",
        "pack latest --to squall.toml",
        "pack latest --to store.py",
        "pack latest --to results/latest/history.jsonl",
    ] {
        expect(&squall, ".", line, 254);
    }
    // Each use of the archive unpacks it.
    let mut after = snapshot(squall.dir());
    after.retain(|path, _| {
        before.contains_key(path) || !path.starts_with(squall.dir().join("results"))
    });
    assert!(after == before, "a file has changed");
    expect(&squall, ".", "check mine --report mine/report.html", 1);
    expect(&squall, ".", "pack latest --to run.tar.gz", 0);
}
