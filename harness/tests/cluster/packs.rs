//! Packs the run of a cluster file, and replays it where the cluster file's directory is gone.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::common::{CapturedOutput, Squall, check_installed, cluster_or_skip, exit_code};

const CLUSTER_FILE: &str = r#"port = 8080
run = '"$FILES"/bin/start $IP'
[http]
read = "GET /$KEY"
write = "PUT /$KEY\n\n$VALUE"
"#;

/// The nodes do not replicate, so every run with several of them is invalid.
const STORE: &str = include_str!("../data/quirky_store.py");

/// Records an invalid run of `db/squall.toml`, and returns the name of its directory.
fn record_run() -> Option<(Squall, String)> {
    let squall = cluster_or_skip().filter(|_| check_installed("python3", "python3"))?;
    let dir = squall.dir().join("db");
    fs::create_dir_all(dir.join("bin")).expect("a directory");
    for (name, text) in [
        ("squall.toml", CLUSTER_FILE),
        ("bin/start", "#!/bin/sh\nexec python3 \"$(dirname \"$0\")/../my main.py\" \"$@\"\n"),
        ("my main.py", "import store\n"),
        ("store.py", STORE),
        ("private.txt", "not for others"),
    ] {
        fs::write(dir.join(name), text).expect("a file");
    }
    fs::set_permissions(dir.join("bin/start"), fs::Permissions::from_mode(0o755)).expect("a mode");
    let options = ["--time=2s", "--rate=100", "--nodes=2", "--faults=none", "--seed=1"];
    let run = squall.run(&[&["run", "db/squall.toml"], &options[..]].concat());
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    let name = squall.latest().file_name().expect("a name").to_string_lossy().into_owned();
    Some((squall, name))
}

/// Runs the first command that `output` suggests on stderr. Its words must need no quotes.
fn run_suggested_command(squall: &Squall, output: &CapturedOutput) -> CapturedOutput {
    let command = output.stderr.split('`').find_map(|part| part.strip_prefix("squall "));
    let command = command.unwrap_or_else(|| panic!("no command: {}", output.text()));
    squall.run(&command.split(' ').collect::<Vec<_>>())
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_pack_replays_without_the_directory_of_its_cluster_file() {
    let Some((squall, run)) = record_run() else { return };
    let packed = squall.run(&["pack", &run, "--to", "run.tar.gz"]);
    for name in ["squall.toml", "bin/start", "my main.py", "store.py"] {
        assert!(packed.stdout.contains(&format!("\n  {name} (")), "{name}: {}", packed.text());
    }
    for dir in ["db", "results"] {
        fs::remove_dir_all(squall.dir().join(dir)).expect("it is removed");
    }
    let replayed = run_suggested_command(&squall, &packed);
    assert_eq!(exit_code(&replayed), 1, "{}", replayed.text());
    let (shown, started) = (replayed.stderr.find("/bin/start $IP"), replayed.stderr.find("seed 1"));
    assert!(shown.is_some() && shown < started, "{}", replayed.text());
    let files = squall.dir().join("results").join(&run).join("files/db");
    assert!(files.join("store.py").is_file() && !files.join("private.txt").exists());
    let plan = squall.run(&["replay", "run.tar.gz", "--level=seed", "--print-plan"]);
    assert!(plan.stdout.contains(&format!("{run}/files/db")), "{}", plan.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_replay_says_which_files_it_lacks_and_how_to_supply_them() {
    let Some((squall, run)) = record_run() else { return };
    let start = squall.dir().join("db/bin/start");
    let padded = fs::read_to_string(&start).expect("a script") + &"#\n".repeat(1_000);
    fs::write(start, padded).expect("a script");
    let packed = squall.run(&["pack", &run, "--to", "run.tar.gz", "--max-size", "1KiB"]);
    assert!(packed.stdout.contains("left out:\n  bin/start: "), "{}", packed.text());
    fs::rename(squall.dir().join("db"), squall.dir().join("moved")).expect("it is moved");
    let lacking = squall.run(&["replay", "run.tar.gz", "--out", "elsewhere"]);
    assert_eq!(exit_code(&lacking), 254, "{}", lacking.text());
    assert!(lacking.stderr.contains("not in its archive: bin/start"), "{}", lacking.text());

    let lost = squall.run(&["replay", &format!("results/{run}/history.jsonl"), "--runs", "2"]);
    assert_eq!(exit_code(&lost), 254, "{}", lost.text());
    let found = run_suggested_command(&squall, &lost);
    assert!(found.stdout.contains("recurred in 2 of 2 runs"), "{}", found.text());
}
