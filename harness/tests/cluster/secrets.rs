//! Gives marked values to a store that prints them everywhere, and searches all that the jobs write.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use crate::common::{CapturedOutput, Squall, cluster_or_skip, exit_code, wait_for_output};

/// No file may have `outside-`, and no report may have `literal-`.
const FILE: &str = r#"
client = "sh client.sh"
version = "echo 1.0 $FROM_CALLER"
omit = ["dashboard"]
from_environment = ["TAG"]
log.never = ["given"]
settings.mode = ["a", "b"]
fault.noisy = { start = "touch /tmp/on", end = "rm -f /tmp/on", check = "env | grep ^FROM_F; [ ! -e /tmp/on ]" }
usual = { time = "2s", faults = "none", rate = 20, clients = 3 }
driver.finally = """
env | tee $SHARED/env | grep FROM_
echo '{"assert_type": "always", "condition": false, "message": "m '$FROM_CALLER'", "details": {"k": "'$FROM_CALLER'"}}' >$SQUALL_ASSERTIONS
exit 3"""

[secrets]
FROM_CALLER = {}
UNSET = {}
FROM_FILE = { file = "app.conf", name = "KEY" }
FROM_DOTENV = { fallback = ".env" }

[service.dashboard]
run = "true ${UNSET}"

[role.db]
port = 8000

[service.db]
role = "db"
env.ALL = "${FROM_CALLER} ${FROM_FILE} ${FROM_DOTENV}"
env.OWN = "literal-$$4"
config."store.conf" = "key $FROM_FILE"
run = """
cp $FILES/.env $FILES/app.conf . 2>/dev/null; echo "given $ALL $OWN"; echo "$ALL" | tr a-z A-Z
exec python3 -c 'import socket, time; s = socket.create_server(("", 8000)); time.sleep(999)' $ALL"""
"#;

const CLIENT: &str = r#"env >&2
while read -r line; do
  key=${line##*'"key":"'}; file=/tmp/key-${key%%'"'*}; value=${line##*'"value":'}; n=$((n + 1))
  case $((n % 9))$line in
    0*) echo "{\"failed\": \"$FROM_CALLER\"}" ;;
    *'"write"'*) echo ${value%%[,\}]*} >/tmp/$$; mv /tmp/$$ $file; echo '{"ok": null}' ;;
    *) echo "{\"ok\": $(cat $file || echo null)}" ;;
  esac
done"#;

fn project() -> Option<Squall> {
    let squall = cluster_or_skip()?;
    for (name, text) in [
        ("store.toml", FILE),
        ("client.sh", CLIENT),
        ("app.conf", "KEY=\"outside-'2\\\"\""),
        (".env", "FROM_DOTENV=outside-3\nUNUSED=outside-4"),
        ("gate.toml", "squall_gate = 1\n[[check]]\nname = 'c'\nrun = 'store.toml'\nruns = 1"),
    ] {
        fs::write(squall.dir().join(name), text).expect("a file of the test");
    }
    Some(squall)
}

fn run(squall: &Squall, line: &str, expected: i32) -> CapturedOutput {
    let env = [("FROM_CALLER", "outside-1"), ("KEY", "loses to the file")];
    let output = wait_for_output(squall.spawn_with_env(&Vec::from_iter(line.split(' ')), &env));
    let text = output.text();
    assert_eq!(exit_code(&output), expected, "{line}: {text}");
    assert!(!text.contains("outside-") && !text.contains("literal-"), "{line}: {text}");
    output
}

/// Returns the number of files that were searched.
fn assert_no_marks(path: &Path) -> usize {
    if path.is_dir() {
        return fs::read_dir(path)
            .expect("results")
            .flatten()
            .map(|it| assert_no_marks(&it.path()))
            .sum();
    }
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let (Ok(mut file), mut bytes) = (File::open(path), Vec::new()) else { return 0 };
    match name.ends_with(".gz") {
        true => flate2::read::GzDecoder::new(file).read_to_end(&mut bytes),
        false => file.read_to_end(&mut bytes),
    }
    .expect("a readable file");
    let text = String::from_utf8_lossy(&bytes);
    let is_report = [".html", ".xml", ".md", ".svg", ".txt", "report", "verdict", "summary"];
    let is_report =
        is_report.iter().any(|it| name.contains(it)) && !path.iter().any(|it| it == "nodes");
    let is_marked =
        |line: &&str| line.contains("outside-") || (is_report && line.contains("literal-"));
    assert_eq!(text.lines().find(is_marked), None, "{}", path.display());
    1
}

#[test]
#[ignore = "slow: runs a cluster and packs it"]
fn a_run_and_its_archive_have_only_the_names_of_secrets() {
    let Some(squall) = project() else { return };
    let report = run(&squall, "run store.toml --faults noisy", 1).text();
    assert!(report.contains("given ${ALL} ${OWN}"), "{report}");
    let log = fs::read_to_string(squall.latest().join("nodes/n1/log.txt")).unwrap();
    assert!(log.contains("OUTSIDE-1 OUTSIDE-'2\" OUTSIDE-3"), "{log}");
    let said = run(&squall, "pack latest --to results/run.tar.gz", 0).text();
    assert!(said.contains("literal values of `env`") && said.contains("app.conf: it is an env"));
    assert!(said.contains("took from the environment: TAG"), "{said}");
    assert!(assert_no_marks(&squall.dir().join("results")) > 20);
    assert!(run(&squall, "run store.toml --exact", 254).stderr.contains("all memory of its VM"));

    fs::remove_file(squall.dir().join(".env")).unwrap();
    for job in [
        "replay latest",
        "shrink latest",
        "run store.toml --runs 2",
        "fuzz store.toml",
        "compare store.toml",
        "gate gate.toml",
    ] {
        let refusal = run(&squall, job, 254).stderr;
        assert!(refusal.contains("the secrets FROM_DOTENV (from .env)\n"), "{job}: {refusal}");
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn no_job_writes_a_secret() {
    let Some(squall) = project() else { return };
    for (job, expected) in [
        ("run store.toml", 1),
        ("pack latest --to run.tar.gz", 0),
        ("replay run.tar.gz --runs 1", 1),
        ("shrink latest --budget 30s", 1),
        ("fuzz store.toml --runs 1 --out results/nights/1 -- --time 2s --faults none", 1),
        ("report results/nights", 0),
        ("compare store.toml --repetitions 1 --keep-runs --time 2s --faults none", 0),
        ("gate gate.toml", 1),
    ] {
        run(&squall, job, expected);
    }
    assert!(assert_no_marks(&squall.dir().join("results")) > 100);
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_resumed_job_hides_the_secrets_that_its_killed_run_has_left() {
    let Some(squall) = project() else { return };
    let line = "gate gate.toml --seed 1 --out results/gate";
    let args = Vec::from_iter(line.split(' '));
    let mut job = squall.spawn_with_env(&args, &[("FROM_CALLER", "outside-1")]);
    let results = squall.dir().join("results");
    squall.wait_for("a node's copy of an env file", || has_file(&results, "app.conf"));
    job.kill().unwrap();
    wait_for_output(job);
    squall.wait_for("the end of the run", || squall.processes().is_empty());
    run(&squall, line, 1);
    assert!(assert_no_marks(&results) > 20);
}

fn has_file(dir: &Path, name: &str) -> bool {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.any(|it| it.file_name() == name || has_file(&it.path(), name))
}
