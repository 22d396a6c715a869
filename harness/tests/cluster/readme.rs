//! Runs the README's cluster file unchanged, and the mistakes and lists that are nearest to it.

use std::fs;
use std::process::Command;

use crate::common::{Squall, exit_code, sandbox_or_skip};

const README: &str = include_str!("../../../README.md");
const RUN: &str = "run own/squall.toml --faults none --time 2s --rate 100";

/// Creates the directory `own` with the store, and the README's file after `edit`.
fn project(edit: impl Fn(&str) -> String) -> Option<Squall> {
    let squall = sandbox_or_skip()?;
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

fn run(squall: &Squall, line: &str, expected: i32) -> String {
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
fn a_campaign_without_a_system_says_first_and_last_that_it_ignores_the_cluster_file() {
    let Some(squall) = sandbox_or_skip() else { return };
    fs::write(squall.dir().join("squall.toml"), "").unwrap();
    let output =
        squall.run(&["fuzz", "--runs=1", "--", "--faults=none", "--time=2s", "--rate=200"]);
    assert!(output.stderr.starts_with("squall.toml is not tested"), "{}", output.text());
    assert!(output.stdout.lines().last().unwrap().starts_with("squall.toml was not tested"));
}
