//! Tests Squall on imitations of hosts that restrict it (`.ci/restrict.py`).

use std::fs;

use crate::common::{Squall, disks_or_skip, root_or_rerun};
use crate::no_sandbox::{expect, write_store};

fn setup_or_skip() -> Option<Squall> {
    let squall = disks_or_skip()?;
    root_or_rerun("imitating another host")?;
    Some(squall)
}

#[test]
#[ignore = "needs root"]
fn other_programs_need_the_flag_in_every_job_and_no_file_can_give_it() {
    let Some(squall) = setup_or_skip() else { return };
    write_store(&squall, "touch $FILES/started;", "");
    squall.run(&["init", "gate"]);
    fs::write(squall.dir().join("plan.json"), squall.run(&["plan"]).stdout).unwrap();
    for line in [
        "run",
        "run --runs 2",
        "run --plan plan.json",
        "run quorum --program /bin/true",
        "fuzz squall.toml",
        "compare squall.toml quorum",
        "gate gate.toml",
        "doctor squall.toml",
    ] {
        let output = squall.run_restricted("docker", &Vec::from_iter(line.split(' ')));
        expect(&output, 255, "add `--no-sandbox`");
        assert!(!squall.dir().join("results").exists(), "{line}");
    }
    let path = squall.dir().join("squall.toml");
    let file = fs::read_to_string(&path).unwrap().replace("nodes = 3", "no_sandbox = true");
    fs::write(path, file).unwrap();
    expect(&squall.run_restricted("docker", &["run"]), 254, "sandbox");
    assert!(!squall.dir().join("started").exists());
}

#[test]
#[ignore = "needs root"]
fn other_programs_run_where_process_vm_readv_is_refused() {
    let Some(squall) = setup_or_skip() else { return };
    write_store(&squall, "test $(uname -n) = $NODE &&", "");
    let args = ["run", "--no-sandbox", "--faults=none", "--time=2s"];
    expect(&squall.run_restricted("docker", &args), 0, "VALID");
}

#[test]
#[ignore = "needs root"]
fn the_sandbox_has_its_resolver_where_the_file_links_into_run() {
    let Some(squall) = setup_or_skip() else { return };
    let test = "grep -q 127.0.0.11 /etc/resolv.conf";
    write_store(&squall, &format!("{test} &&"), "");
    let path = squall.dir().join("squall.toml");
    let file = fs::read_to_string(&path).unwrap() + &format!("[driver]\nfinally = '{test}'");
    fs::write(path, file).unwrap();
    let args = ["run", "--faults=none", "--time=2s", "--seed=1"];
    expect(&squall.run_restricted("resolved", &args), 0, "VALID");
}

#[test]
#[ignore = "needs root"]
fn a_loss_is_unknown_where_syncfs_cannot_be_seen_but_other_violations_count() {
    let Some(squall) = setup_or_skip() else { return };
    let run =
        |faults| squall.run_restricted("wsl-mirrored", &["run", faults, "--time=6s", "--seed=1"]);
    write_store(&squall, "", "");
    expect(&run("--faults=all-down"), 2, "`syncfs`");
    expect(&squall.run(&["check", "results/latest/history.jsonl"]), 2, "`syncfs`");
    write_store(&squall, "", "cache");
    expect(&run("--faults=partition"), 1, "INVALID");
}
