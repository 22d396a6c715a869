//! Executes the shell blocks of the manual's first page and its four job pages, with short budgets.

use std::fs;

use crate::common::{Squall, disks_or_skip, exit_code, require_python, with_seed};
use crate::tutorial::run_in_shell;

/// The values that replace the page's.
const SHORT_VALUES: [(&str, &str); 3] = [("--budget", "40s"), ("--time", "10s"), ("--runs", "2")];

/// Creates a repository whose `store` is correct in `v1.2` and in `new`, and has a bug in `main`.
const PROJECT: &str = r#"set -e
squall init
sed -i 's|python3 $FILES/store.py|$PROGRAM|' squall.toml
sed -i '1a program = "./store"\nusual = { rate = 200, time = "6s" }' squall.toml
sed -i '1i #!/usr/bin/env python3' store.py
sed 's/^        #     /        /' store.py >store
chmod +x store
mkdir new
cp store new
commit() { git add store squall.toml; git -c user.name=a -c user.email=a@b.c commit -qm "$1"; }
git init -qb main
commit correct
git tag v1.2
cat store.py >store
commit broken"#;

fn shell(squall: &Squall, command: &str, expected: i32) {
    let output = run_in_shell(command, &mut squall.dir().to_owned(), squall);
    assert_eq!(exit_code(&output), expected, "{command}\n{}", output.text());
}

fn shorten(command: &str) -> String {
    let mut words = Vec::from_iter(command.split(' '));
    for (option, value) in SHORT_VALUES {
        let at = words.iter().position(|it| *it == option).filter(|at| words[at + 1] != "1");
        at.into_iter().for_each(|at| words[at + 1] = value);
    }
    let more = match words[1] {
        "fuzz" => " -- --nodes 3 --rate 200 --faults partition --time 5s",
        "compare" if !words.contains(&"--runs") => " --runs 1",
        _ => "",
    };
    with_seed(&words.join(" ")) + more
}

/// Saves the first TOML block of `page` as `example.toml`, runs the script `setup`, and then expects
/// these exit `codes` from the page's commands.
fn follow(page: &str, setup: &str, codes: &[i32]) {
    require_python();
    let Some(squall) = disks_or_skip() else { return };
    let text = fs::read_to_string(format!("{}/../docs/{page}", env!("CARGO_MANIFEST_DIR")));
    let text = text.expect("a page");
    let blocks = || text.split("```").filter_map(|it| it.split_once('\n'));
    let example = blocks().find(|it| it.0 == "toml").unwrap_or_default().1;
    fs::write(squall.dir().join("example.toml"), example).expect("a file");
    shell(&squall, setup, 0);
    let commands = Vec::from_iter(blocks().flat_map(|(language, block)| {
        block
            .lines()
            .filter_map(move |it| if language == "sh" { Some(it) } else { it.strip_prefix("$ ") })
    }));
    assert_eq!(commands.len(), codes.len(), "{commands:#?}");
    for (command, code) in commands.into_iter().zip(codes) {
        shell(&squall, &shorten(command), *code);
    }
}

#[test]
#[ignore = "nightly: runs five clusters"]
fn the_first_page_leads_to_a_verdict() {
    // The correct store of `squall init http` gets the options of the page's store.
    let setup = r#"squall init http && cp example.toml squall.toml &&
        printf '#!/bin/sh\nexec python3 "$FILES/store.py" "${2%%:*}" "$4"\n' >mystore && chmod +x mystore"#;
    follow("your-database.md", setup, &[0; 6]);
}

#[test]
#[ignore = "nightly: runs four campaigns"]
fn the_page_on_fuzzing_finds_accepts_and_merges_a_failure() {
    follow("nightly.md", PROJECT, &[1, 0, 0, 0, 0, 0, 1]);
}

#[test]
#[ignore = "nightly: replays, shrinks and bisects a failure"]
fn the_page_on_reproducing_leads_to_the_commit_and_its_fix() {
    let failure = "squall run --seed 1 --faults partition || cp -rL results/latest RUN";
    // The same run as Jepsen would record it, with partitions that keep n1 from replicating.
    let history = r#"squall export RUN | sed >history.edn \
        -e '/:start-partition/s/:value {.*/:value [:isolated {"n2" #{"n1"}, "n3" #{"n1"}}]}/' \
        -e '/:stop-partition/s/:value {.*/:value :network-healed}/'"#;
    let setup = format!("{PROJECT}\n{failure}\n{history}");
    follow("reproduce.md", &setup, &[1, 1, 1, 1, 0, 0, 0, 1]);
}

#[test]
#[ignore = "nightly: runs two comparisons"]
fn the_page_on_comparing_gives_conclusive_comparisons() {
    // The example store stands in for MongoDB.
    let settings = "grep -A1 settings example.toml >>squall.toml; cp squall.toml mongodb.toml";
    follow("compare.md", &format!("{PROJECT}\n{settings}"), &[0, 0]);
}

#[test]
#[ignore = "nightly: runs a gate"]
fn the_page_on_releases_stops_the_broken_store() {
    follow("release.md", &format!("{PROJECT}\ncp store new; cp example.toml gate.toml"), &[1]);
}
