//! Runs the README's tour and its cluster file, and the mistakes and lists that are nearest to that.

use std::fs;
use std::process::Command;

use crate::common::{
    Squall, cluster_or_skip, exclusive_cluster_or_skip, exit_code, search_path, with_seed,
};

const README: &str = include_str!("../../../README.md");
const RUN: &str = "run own/squall.toml --faults none --time 2s --rate 100";

/// Creates the directory `own` with the store, and the README's file after `edit`.
fn project(edit: impl Fn(&str) -> String) -> Option<Squall> {
    let squall = cluster_or_skip()?;
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/mystore.py");
    let copy = ["-c", "mkdir own new; cp \"$0\" own/mystore; cp \"$0\" new/mystore", store];
    assert!(
        Command::new("sh")
            .args(copy)
            .current_dir(squall.dir())
            .status()
            .expect("a shell")
            .success()
    );
    let file = README.split("```toml\n").nth(1).and_then(|it| it.split("```").next());
    fs::write(squall.dir().join("own/squall.toml"), edit(file.expect("a cluster file")))
        .expect("a file of the test");
    Some(squall)
}

pub(crate) fn run(squall: &Squall, line: &str, expected: i32) -> String {
    let output = squall.run(&Vec::from_iter(line.split(' ')));
    assert_eq!(exit_code(&output), expected, "{line}: {}", output.text());
    output.text()
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn the_cluster_file_runs_as_it_is_with_another_program_and_from_an_archive() {
    let Some(squall) = project(str::to_owned) else { return };
    run(&squall, RUN, 0);
    run(&squall, "pack latest --to run.tar.gz", 0);
    fs::write(squall.dir().join("own/mystore"), "exit 1").unwrap();
    run(&squall, &format!("{RUN} --program new/mystore"), 0);
    fs::remove_dir_all(squall.dir().join("own")).unwrap();
    run(&squall, "replay run.tar.gz --runs 1", 0);
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_misplaced_argument_gets_the_line_that_works_and_each_list_can_omit_the_node() {
    let lists = "peers = '${IP}'\npeer_lists.raft = '$NODE'\nseparators.PEERS_RAFT = ' '\n\
                 init = 'echo \"$PEERS_RAFT/$OTHER_PEERS_RAFT/$IP,$OTHER_PEERS=$PEERS\" >lists'\n";
    let edit =
        |file: &str| lists.to_owned() + &file.replace("--listen", "--config squall.toml --listen");
    let Some(squall) = project(edit) else { return };
    let said = run(&squall, RUN, 255);
    assert!(said.contains("`run = \"./mystore --config $FILES/squall.toml --listen $IP"), "{said}");
    let path = squall.dir().join("own/squall.toml");
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("--config ", "--config $FILES/"))
        .unwrap();
    run(&squall, RUN, 0);
    let lists = fs::read_to_string(squall.latest().join("nodes/n1/data/lists")).unwrap();
    let (joined, all) =
        lists.trim().strip_prefix("n1 n2 n3/n2 n3/").expect(&lists).split_once('=').unwrap();
    assert_eq!(joined, all);
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_campaign_without_a_system_does_not_pass_over_a_broken_cluster_file() {
    let Some(squall) = cluster_or_skip() else { return };
    fs::write(squall.dir().join("squall.toml"), "").unwrap();
    let output =
        squall.run(&["fuzz", "--runs=1", "--", "--faults=none", "--time=2s", "--rate=200"]);
    assert_eq!(output.status.code(), Some(254), "{}", output.text());
    assert!(output.stderr.contains("squall.toml: the file is empty"), "{}", output.text());
}

/// Executes the tour in one shell, in a directory that has only the build. `edit` changes each line.
fn follow_tour(squall: &Squall, edit: impl Fn(&str) -> String) {
    let clone = squall.dir().join("my café");
    fs::create_dir_all(clone.join("target/debug")).expect("a directory");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_squall"), clone.join("target/debug/squall"))
        .expect("a link");
    let block = README.split("```sh\n").nth(2).and_then(|it| it.split("```").next());
    let lines = block.expect("the tour").lines();
    let script = String::from_iter(lines.map(|it| edit(it) + "\nprintf '%s ' $? >>codes\n"));
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("exec 2>&1\n{script}")])
        .current_dir(&clone)
        .env("PATH", search_path());
    let output = shell.output().expect("a shell");
    let codes = fs::read_to_string(clone.join("codes")).expect("the exit codes");
    assert_eq!(codes, "0 1 0 1 0 0 0 0 ", "{}", String::from_utf8_lossy(&output.stdout));
}

#[test]
#[ignore = "slow: runs every job"]
fn the_tour_works_with_short_budgets() {
    let Some(squall) = cluster_or_skip() else { return };
    follow_tour(&squall, |line| {
        with_seed(line)
            .replace("--r 1 --w 1", "--r 1 --w 1 --time 8s")
            .replace("--runs 1", "--runs 1 --time 2s --faults none")
            .replace("--budget 1m", "--runs 2")
            .replace(
                "&& squall gate",
                "&& sed -i 's/^runs.*/runs = 1/' gate.toml && squall gate --seed 1",
            )
    });
}

#[test]
#[ignore = "nightly: takes five minutes"]
fn the_tour_works_as_it_is_printed() {
    let Some(squall) = exclusive_cluster_or_skip() else { return };
    follow_tour(&squall, str::to_owned);
}
