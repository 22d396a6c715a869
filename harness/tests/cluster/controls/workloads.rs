//! The controls of each workload and guarantee. One run for each flaw is checked at every guarantee.
//!
//! The tables follow from the definitions. A flaw that is in neither list of a guarantee breaks it
//! only in some schedules.

use std::path::Path;

use squall_checker::model::RegisterGuarantees;
use squall_checker::transactions::IsolationLevel;
use squall_workloads::{TRANSACTION_WORKLOADS, WORKLOADS};

use super::faults::read_tests;
use super::{run_control, try_all, write_store};
use crate::common::{Squall, cluster_or_skip, exit_code};

const FLAWS: [&str; 7] = ["none", "drop", "twice", "half", "refused", "frozen", "amnesia"];

/// A guarantee, the flaws that it forbids, and those that it allows besides `none`.
type GuaranteeRow = (&'static str, &'static str, &'static str);

/// A level forbids what any level that it implies forbids, and allows what a stronger one allows.
/// Without `si`, an old snapshot explains every missing write. Session order forbids missing one's own.
const LISTS: &[GuaranteeRow] = &[
    ("pl-1", "twice", ""),
    ("rc", "refused", "drop frozen"),
    ("prefix", "", "frozen"),
    ("si", "drop half frozen", ""),
    ("strong-ser", "amnesia", ""),
];

/// A repeated write shows only as an old value, and a forgotten one only until the next write.
const REGISTERS: &[GuaranteeRow] = &[
    ("rc", "refused", "drop frozen"),
    ("prefix", "", "frozen"),
    ("si", "drop frozen", ""),
    ("strong-ser", "twice half amnesia", ""),
];

/// Each key is written once, by a transaction of one write.
const FORKS: &[GuaranteeRow] = &[
    ("rc", "refused", "drop frozen"),
    ("si", "drop frozen amnesia", ""),
    ("strong-ser", "", "half twice"),
];

/// Each workload, the guarantee of its runs, which is one that repeats final reads, and its rows.
const TABLE: [(&str, &str, &[GuaranteeRow]); 10] = [
    (
        "register",
        "durable",
        &[
            ("linearizable", "drop twice refused frozen amnesia", "half"),
            ("regular", "drop twice refused frozen amnesia", "half"),
            ("durable", "refused frozen amnesia", "half"),
            ("read-your-writes", "drop refused frozen", "half"),
            ("monotonic-reads", "refused", "half drop"),
        ],
    ),
    ("counter", "linearizable", &[("counter", "drop twice refused frozen amnesia", "half")]),
    (
        "set",
        "durable",
        &[
            ("set", "drop refused frozen amnesia", "half twice"),
            ("tolerant-set", "drop refused frozen amnesia", "half twice"),
        ],
    ),
    (
        "queue",
        "exactly-once",
        &[
            ("unordered-queue", "drop twice refused", "half"),
            ("total-queue", "drop refused", "half"),
            ("ordered-queue", "drop twice refused", "half"),
        ],
    ),
    ("lock", "linearizable", &[("lock", "drop", "half frozen")]),
    ("list-append", "si", LISTS),
    ("rw-register", "si", REGISTERS),
    (
        "write-skew",
        "si",
        &[
            ("rc", "refused", "drop frozen"),
            ("si", "drop frozen", ""),
            ("strong-ser", "amnesia", "half"),
        ],
    ),
    ("long-fork", "si", FORKS),
    ("bank", "si", &[("si", "drop twice half refused frozen amnesia", "")]),
];

/// The workloads that need another store, each with the test of its flaws.
const CITED: [(&str, &str); 3] = [
    ("sql", "lost_commits_give_a_counterexample_a_script_and_a_proof"),
    ("feed", "every_feed_bug_is_found"),
    ("mixed", "a_default_run_finds_a_broken_compare_and_set"),
];

/// Returns each guarantee at which a history of `flaw` is checked, and whether it forbids the flaw.
fn expectations(rows: &[GuaranteeRow], flaw: &str) -> Vec<(String, bool)> {
    let lists = |flaws: &str| flaws.split(' ').any(|it| it == flaw);
    let level = |row: &GuaranteeRow| {
        row.0.parse::<IsolationLevel>().ok().filter(|_| row.0 != "linearizable")
    };
    if rows.iter().any(|it| level(it).is_none()) {
        let decided = rows.iter().filter(|it| flaw == "none" || lists(it.1) || lists(it.2));
        return decided.map(|it| (it.0.to_owned(), lists(it.1))).collect();
    }
    let decide = |checked: IsolationLevel| {
        let forbids =
            rows.iter().any(|it| lists(it.1) && level(it).is_some_and(|row| checked.implies(row)));
        let allows =
            rows.iter().any(|it| lists(it.2) && level(it).is_some_and(|row| row.implies(checked)));
        // A workload says nothing about levels below its first row.
        let is_known = rows.iter().any(|it| level(it).is_some_and(|row| checked.implies(row)));
        (forbids || allows || flaw == "none" && is_known).then(|| (checked.to_string(), forbids))
    };
    IsolationLevel::all().filter_map(decide).collect()
}

/// Returns whether every schedule of `flaw` has the same verdict at `guarantee`, or else at the first row.
fn decides(rows: &[GuaranteeRow], guarantee: &str, flaw: &str) -> bool {
    let row = rows.iter().find(|it| it.0 == guarantee).unwrap_or(&rows[0]);
    ["none", row.1, row.2].iter().any(|flaws| flaws.split(' ').any(|it| it == flaw))
}

#[test]
fn every_workload_and_guarantee_has_a_control() {
    let tests = read_tests(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster"));
    for workload in WORKLOADS.iter().chain(TRANSACTION_WORKLOADS).map(|it| it.name) {
        let is_cited =
            CITED.iter().any(|it| it.0 == workload && tests.contains(&format!("fn {}(", it.1)));
        assert!(is_cited || TABLE.iter().any(|it| it.0 == workload), "{workload}");
    }
    let all = TABLE.iter().flat_map(|it| FLAWS.map(|flaw| expectations(it.2, flaw))).flatten();
    let forbidding = Vec::from_iter(all.filter(|it| it.1).map(|it| it.0));
    let levels = IsolationLevel::all().map(|it| it.to_string());
    for guarantee in levels.chain(RegisterGuarantees::singles().map(|it| it.name().to_owned())) {
        assert!(forbidding.contains(&guarantee), "{guarantee}");
    }
}

#[test]
#[ignore = "nightly: runs 70 clusters"]
fn each_guarantee_rejects_the_flaws_that_it_forbids_and_no_others() {
    if cluster_or_skip().is_none() {
        return;
    }
    let controls = TABLE
        .into_iter()
        .flat_map(|row| FLAWS.map(|flaw| (format!("{} {flaw}", row.0), (row, flaw))));
    try_all(controls.collect(), |((workload, guarantee, rows), flaw)| {
        // Only a restart of the node that owns the data shows this flaw.
        let faults = if flaw == "amnesia" { "--faults kill --nodes 1" } else { "" };
        let (squall, options) = (Squall::new(), format!("--workload {workload} {faults}"));
        let fields = format!("lease = '2s'\npromises.{workload} = '{guarantee}'");
        let run = if decides(rows, guarantee, flaw) {
            run_control(&squall, flaw, &fields, &options)
        } else {
            // Two runs need not agree, so there is nothing to compare without the sandbox.
            write_store(&squall, flaw, &fields);
            squall.run(&Vec::from_iter(
                ["run", "store.toml"].into_iter().chain(options.split_whitespace()),
            ))
        };
        let saved = std::fs::read_to_string(squall.dir().join("results/latest/history.jsonl"));
        let mut lenient = saved.map_err(|_| run.text())?;
        if rows[0].0 != "si" && guarantee == "si" {
            // Otherwise a lost commit is a violation at the levels that allow old snapshots too. The
            // cluster file cannot say so, as the run would then not repeat its final reads.
            lenient = lenient.replacen(r#""seed":"#, r#""durable":false,"seed":"#, 1);
        }
        std::fs::write(squall.dir().join("lenient.jsonl"), lenient).expect("a test file");
        let wrong = expectations(rows, flaw).into_iter().filter_map(|(guarantee, is_forbidden)| {
            let is_level = guarantee.parse::<IsolationLevel>().is_ok() && workload != "register";
            let option = if is_level || workload == "register" { "--promises" } else { "--model" };
            let history = if is_forbidden { "latest" } else { "lenient.jsonl" };
            let output = squall.run(&["check", history, option, &guarantee]);
            // A flaw that is allowed may still leave too little evidence.
            let is_right = match exit_code(&output) {
                1 => is_forbidden,
                code => !is_forbidden && (code == 0 || flaw != "none" && code <= 3),
            };
            (!is_right).then(|| format!("at {guarantee}: {}", output.text()))
        });
        let wrong = Vec::from_iter(wrong);
        wrong.first().map_or(Ok(()), |first| {
            Err(format!("{} wrong, {first}\nthe run: {}", wrong.len(), run.stdout))
        })
    });
}
