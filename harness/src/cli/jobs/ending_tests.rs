//! Tests how each job reacts to each way in which a run can end. A script replaces `squall run`.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use clap::Parser;
use serde_json::{Value, json};

use super::job_tests::text;
use crate::cli::{Cli, dispatch};
use crate::jobs::drive::replace_child_program;
use crate::plan::options::plan::plan_from_args;
use crate::results::RunDirectory;
use crate::results::failure_key::FailureKey;
use crate::results::run_outcome::RunEnding;
use crate::support::exit;

/// `RUN` has had the violation. `HOME` has the other files.
const JOBS: [&str; 8] = [
    "run HOME/db.toml --runs 6 --out HOME/out",
    "fuzz HOME/db.toml --runs 6 --seed 1 --jobs 1 --out HOME/out",
    "compare HOME/db.toml --profiles none --runs 3 --seed 1 --out HOME/out",
    "gate HOME/gate.toml --out HOME/out",
    "replay RUN --runs 6 --out HOME/out",
    "shrink RUN --jobs 1 --out HOME/out",
    "bisect RUN --good HEAD~ --build true --repository HOME --out HOME/out",
    "zoo quorum --runs 2 --expect 1 --seed 1 --jobs 1 --out HOME/out",
];

/// The verdict, the exit code and the ending of a run.
const ENDINGS: [(&str, u8, RunEnding); 11] = [
    ("valid", exit::VALID, RunEnding::Complete),
    ("invalid", exit::INVALID, RunEnding::Complete),
    ("unknown", exit::UNKNOWN, RunEnding::Incomplete),
    ("vacuous", exit::VACUOUS, RunEnding::StoppedServing),
    ("unknown", exit::UNKNOWN, RunEnding::RestsOnGuess),
    ("unknown", exit::UNKNOWN, RunEnding::Overlapped),
    ("harness-error", 255, RunEnding::NotStarted),
    ("harness-error", 255, RunEnding::ClusterUnhealthy),
    ("harness-error", 255, RunEnding::DiskFull),
    ("harness-error", 255, RunEnding::HarnessFailed),
    ("", exit::USAGE, RunEnding::NoVerdict),
];

fn verdict_file(verdict: &str, ending: RunEnding) -> Value {
    let key = FailureKey::from("db: linearizability [stale read]");
    let violation = json!({"key": key, "message": "a stale read", "is_reported": true});
    let violations = Vec::from_iter((verdict == "invalid").then_some(violation));
    let outcome = json!({"ending": ending, "message": "the reason", "violations": violations});
    json!({"verdict": verdict, "outcome": outcome})
}

/// Writes a cluster file in a repository, a gate, and a failed run, which it returns.
fn write_inputs(home: &Path) -> RunDirectory {
    let file = home.join("db.toml");
    let contents = "port = 1\nrun = 'sh $FILES/db.sh $PEERS'\nclient = 'cat'\n[settings]\nsync = ['on', 'off']";
    fs::write(&file, contents).unwrap();
    fs::write(home.join("db.sh"), "").unwrap();
    let gate = "squall_gate = 1\n[[check]]\nname = 'c'\nrun = 'db.toml --faults kill'\nruns = 6\n";
    fs::write(home.join("gate.toml"), gate.replace("db.toml", text(&file))).unwrap();
    let commit = "git -c user.name=a -c user.email=a@b.c commit -q --allow-empty -m";
    let script = format!("git init -q && git add db.toml db.sh && {commit} good && {commit} bad");
    assert!(Command::new("sh").args(["-c", &script]).current_dir(home).status().unwrap().success());

    let plan = plan_from_args(&[text(&file), "--seed=1", "--faults=kill"].map(String::from));
    let run = RunDirectory::create(&home.join("results"), "db", 1).unwrap();
    fs::write(run.plan(), plan.unwrap().to_json()).unwrap();
    fs::write(run.history(), "").unwrap();
    let verdict = verdict_file("invalid", RunEnding::Complete);
    fs::write(run.root().join("verdict.json"), verdict.to_string()).unwrap();
    run
}

/// Makes every run of this thread end as given, and add a line to `started`.
fn end_runs_with(home: &Path, (verdict, code, ending): (&str, u8, RunEnding)) {
    let save = match ending {
        RunEnding::NoVerdict => "echo 'error: the reason' >&2".to_owned(),
        _ => format!(
            "dir=20270101T000000Z-db-seed$$\nmkdir -p $4/$dir && cd $4 && ln -sfn $dir latest\n\
             [ $5 != --name-file ] || printf $dir > $6\n\
             echo '{{\"squall_resolved\": 1}}' > $dir/resolved.json\necho '{}' > $dir/verdict.json\n\
             echo '{{\"squall_history\": 1}}' > $dir/history.jsonl",
            verdict_file(verdict, ending)
        ),
    };
    let (program, started) = (home.join("squall"), home.join("started"));
    let script = format!(
        "#!/bin/sh\n[ $1 = run ] || exit 2\necho >> {}\n{save}\nexit {code}\n",
        started.display()
    );
    fs::write(&program, script).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    replace_child_program(&program);
}

/// Returns the number of runs that `job` started, and its exit code or error.
fn run_job(job: &str, ending: (&str, u8, RunEnding)) -> (usize, Result<u8, String>) {
    let home = tempfile::tempdir().unwrap();
    let run = write_inputs(home.path());
    end_runs_with(home.path(), ending);
    let line = job.replace("RUN", text(run.root())).replace("HOME", text(home.path()));
    let cli = Cli::try_parse_from(["squall"].into_iter().chain(line.split(' '))).unwrap();
    let result = dispatch(cli.verb).map_err(|error| format!("{error:#}"));
    let n_runs = fs::read(home.path().join("started")).unwrap_or_default().len();
    (n_runs, result)
}

#[test]
#[ignore = "slow: makes hundreds of stand-in runs"]
fn every_job_meets_every_ending_of_a_run() {
    let mut table = String::from("runs started, and exit code\n");
    for job in JOBS {
        writeln!(table, "\n{}", job.split(' ').next().unwrap()).unwrap();
        // Another thread of the test may get SIGCHLD, so a job mostly waits.
        let threads = ENDINGS.map(|ending| std::thread::spawn(move || run_job(job, ending)));
        for ((verdict, _, ending), thread) in ENDINGS.into_iter().zip(threads) {
            let (n_runs, result) = thread.join().unwrap();
            let case = format!("{job}, {verdict} {ending:?}: {n_runs} runs, {result:?}");
            assert!(n_runs > 0, "{case}");
            if ending != RunEnding::Complete {
                assert_ne!(result, Ok(exit::VALID), "{case}");
            }
            if ending == RunEnding::DiskFull {
                assert!(
                    n_runs == 1 && result.as_ref().is_err_and(|it| it.contains("full")),
                    "{case}"
                );
            }
            let result = result.map_or("error".to_owned(), |code| code.to_string());
            writeln!(table, "  {verdict:14}{:17}{n_runs:4}  {result}", format!("{ending:?}"))
                .unwrap();
        }
    }
    insta::assert_snapshot!(table);
}
