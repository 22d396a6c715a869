//! Tests how the damage is divided into windows, and which faults each is blamed on.

use std::collections::BTreeMap;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use squall_checker::check::{CheckOptions, NodeTraceAvailability};

use super::history;
use crate::report::result_summary::SummaryLength;
use crate::report::{Report, ReportSections};

/// Returns the full report and the terminal's, each on one line, and the damage of `verdict.json`.
fn reports(workload: &str, rows: &str) -> (String, String, Value) {
    let report = Report::from_history(&history(workload, rows), NodeTraceAvailability::Missing);
    let terminal = report.summary("run".as_ref(), None).to_text(SummaryLength::Short);
    let one_line = |text: String| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let files = report.files();
    let damage = serde_json::from_str::<Value>(&files.verdict).unwrap()["damage"].clone();
    (one_line(files.report), one_line(terminal), damage)
}

fn idle(n_rows: usize) -> String {
    "n3 read 9 fail; ".repeat(n_rows)
}

#[test]
fn a_failover_is_one_window_with_the_fault_that_held_the_successor_back() {
    let rows = format!(
        "n1 leads true; n2 leads false; n1 add 1; +pause n2; n1 add 2; n1 add 3; {} n3 add 4; -pause n2; \
         n1 add 5; +kill n1; n2 leads true; -kill n1; n2 add 6; final; n1 read [1,4,6]; n2 read [1,4,6]; end",
        idle(8)
    );
    let (text, _, damage) = reports("set", &rows);
    let expected = "3 of 6 acknowledged writes were lost: 3 acknowledged by n1 from 0.501 s to 1.701 s; \
        likely causes: pause (n2) from 0.400 s to 1.600 s held n2 back, and kill (n1) from 1.800 s to \
        2.000 s promoted it";
    assert!(text.contains(expected), "{text}");
    assert_eq!(damage["lost_writes"]["windows"][0]["held_back_by"]["kind"], "pause");
}

#[test]
fn a_deposed_leader_loses_one_window_although_it_stopped_claiming_to_lead() {
    let rows = "n1 leads true; n2 leads false; n1 add 1; +partition n1; n1 add 2; n2 leads true; n1 add 3; \
        n1 leads false; n1 add 4; -partition n1; n2 add 5; final; n1 read [1,5]; n2 read [1,5]; end";
    let (text, _, damage) = reports("set", rows);
    assert_eq!(damage["lost_writes"]["windows"].as_array().unwrap().len(), 1, "{text}");
}

#[test]
fn a_cause_never_begins_after_its_loss_was_observed() {
    let rows = "n1 add 1; +kill n1; -kill n1; n1 add 2; n1 read [2]; n1 add 3; n1 add 4; n1 read [2,3,4]; \
        +wipe n1; -wipe n1; final; n1 read []; end";
    let (text, _, damage) = reports("set", rows);
    let windows = damage["lost_writes"]["windows"].as_array().unwrap();
    let causes = windows
        .iter()
        .map(|it| (it["count"].as_u64().unwrap(), it["likely_fault"]["kind"].as_str()));
    assert_eq!(Vec::from_iter(causes), [(1, Some("kill")), (3, Some("wipe"))], "{text}");
}

#[test]
fn a_power_failure_stays_a_candidate_for_writes_that_were_intact_until_then() {
    let adds = String::from_iter((2..12).map(|it| format!("n1 add {it}; ")));
    let since_restart = format!("+kill n1; -kill n1; {adds}");
    let single = "+partition n1; n1 add 2; n1 read [1,2]; -partition n1;";
    for (rows, earlier) in [(&*since_restart, "kill"), (single, "partition")] {
        let cause = |last: &str| {
            let idle = idle(40);
            let rows = format!("n1 add 1; {rows} {idle} {last} final; n1 read [1]; end");
            reports("set", &rows).2["lost_writes"]["windows"][0].clone()
        };
        assert_eq!(cause("")["likely_fault"]["kind"], earlier);
        assert_eq!(cause("+power n2; -power n2;")["likely_fault"]["kind"], earlier);
        let window = cause("+power n1; -power n1;");
        let candidates = window["candidate_faults"].as_array().expect("no fault is singled out");
        assert_eq!(Vec::from_iter(candidates.iter().map(|it| &it["kind"])), [earlier, "power"]);
    }
}

#[test]
fn a_power_failure_in_the_middle_of_a_window_is_a_candidate() {
    let adds =
        |all: std::ops::Range<u32>| String::from_iter(all.map(|it| format!("n1 add {it}; ")));
    let (early, late) = (adds(2..14), adds(14..30));
    let rows =
        format!("n1 add 1; +kill n1; -kill n1; {early} +power n1; -power n1; {late} n1 read [1]");
    let (text, _, damage) = reports("set", &format!("{rows}; final; n1 read [1]; end"));
    let candidates = damage["lost_writes"]["windows"][0]["candidate_faults"].as_array();
    assert!(candidates.is_some_and(|all| all.iter().any(|it| it["kind"] == "power")), "{text}");
}

#[test]
fn a_power_failure_is_not_blamed_for_writes_that_nobody_saw_after_an_earlier_one() {
    let causes = |between: &str, last: &str| {
        let rows = format!(
            "n1 add 1; n1 add 2; n1 add 3; n1 add 4; {between}; {} n1 add 5; n1 add 6; +{last} n1; \
             -{last} n1; final; n1 read [1]; end",
            idle(20)
        );
        let damage = reports("set", &rows).2;
        let windows = damage["lost_writes"]["windows"].as_array().unwrap().iter();
        json!(Vec::from_iter(windows.map(|it| [&it["count"], &it["likely_fault"]["kind"]])))
    };
    assert_eq!(causes("+torn n1; -torn n1", "power"), json!([[3, "torn"], [2, "power"]]));
    assert_eq!(causes("+torn n1; -torn n1; n1 read [1,2,3,4]", "power"), json!([[5, "power"]]));
    assert_eq!(causes("+torn n2; -torn n2", "power"), json!([[5, "power"]]));
    // A wipe also destroys what the disk held.
    assert_eq!(causes("+torn n1; -torn n1", "wipe"), json!([[5, "wipe"]]));
}

#[test]
fn no_power_failure_is_blamed_for_what_an_earlier_one_destroyed() {
    let mut n_blamed = 0;
    for seed in 0..100 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let (mut rows, mut failures_ns) = (Vec::new(), Vec::new());
        // The store never syncs, so each power failure empties it.
        for _ in 0..4 {
            let mut values = BTreeMap::new();
            for _ in 0..rng.random_range(3..15) {
                let key = rng.random_range(0..8);
                if rng.random_bool(0.7) {
                    values.insert(key, rows.len());
                    rows.push(format!("n1 write {} ok k{key}", rows.len()));
                } else {
                    rows.push(format!("n1 read {} ok k{key}", json!(values.get(&key))));
                }
            }
            failures_ns.push((rows.len() as u64 + 1) * 100_000_000);
            rows.extend(["+power n1".into(), "-power n1".into()]);
        }
        rows.push("final".into());
        rows.extend((0..8).map(|key| format!("n1 read null ok k{key}")));
        let (text, _, damage) = reports("register", &(rows.join("; ") + "; end"));
        for window in damage["lost_writes"]["windows"].as_array().unwrap() {
            let Some(blamed_ns) = window["likely_fault"]["from_ns"].as_u64() else { continue };
            let written_ns = window["from_ns"].as_u64().unwrap();
            let is_earlier = |ns: &u64| (written_ns..blamed_ns).contains(ns);
            assert!(!failures_ns.iter().any(is_earlier), "seed {seed}: {text}");
            n_blamed += 1;
        }
    }
    assert!(n_blamed > 100, "{n_blamed}");
}

#[test]
fn usual_staleness_does_not_swallow_what_is_far_worse() {
    let rows = format!(
        "n1 write 1; n2 read null; n2 read 1; +partition n2; n1 write 2; n2 read 1; {} n2 read 1; \
         -partition n2; n2 read 2; n1 write 3; n2 read 2; n2 read 3",
        "n2 read 1; ".repeat(15)
    );
    let (text, ..) = reports("register", &rows);
    let expected = "in 2 windows: 2 served by n2 from 0.201 s to 2.601 s, up to 99.0 ms old; it began before \
        any fault 17 served by n2 from 0.601 s to 2.201 s, up to 1.69 s old; likely cause: partition (n2)";
    assert!(text.contains(expected), "{text}");
}

#[test]
fn the_terminal_leaves_the_candidates_to_the_report_where_a_clock_fault_is_among_them() {
    let rows = "+clock n3; +delay n2; n1 write 1; n1 write 2; +kill n1; +wipe n1; -kill n1; -wipe n1; final; \
        n1 read 1; n2 read 1; n3 read 1; end";
    let (text, terminal, _) = reports("register", rows);
    assert!(
        ["candidates: kill (n1)", "clock (n3)", "delay (n2)"].iter().all(|it| text.contains(it)),
        "{text}"
    );
    assert!(terminal.contains("cause unknown"), "{terminal}");
    assert!(!terminal.contains("kill (n1)"), "{terminal}");
}

#[test]
fn a_held_clock_is_not_blamed_for_a_failover_that_an_outage_caused() {
    let rows = format!(
        "n1 leads true; n2 leads false; n1 write 1; +clock n1; n1 write 2; {0} +partition n1; \
         n2 leads true; -partition n1; n1 leads false; {0} -clock n1; final; n1 read 1; n2 read 1; end",
        idle(40)
    );
    let (text, ..) = reports("register", &rows);
    assert!(text.contains("lost") && !text.contains("likely cause: clock"), "{text}");
}

#[test]
fn a_final_read_proves_no_loss_if_its_node_lags_that_long_without_faults() {
    let lost = |before: &str, between: &str| {
        let rows =
            format!("{before} +kill n3; -kill n3; {between} n1 add 2; final; n2 read [1]; end");
        let (text, _, damage) = reports("set", &rows);
        (damage["lost_writes"]["count"].as_u64(), text.contains("the last reads lack 1 write"))
    };
    let lag = "n2 read []; n2 read []; n2 read [1];";
    assert_eq!(lost("n1 add 1;", ""), (Some(1), false));
    assert_eq!(lost(&format!("n1 add 1; {lag}"), ""), (None, true));
    // The store had not recovered yet.
    assert_eq!(lost("n1 add 1;", lag), (Some(1), false));
}

#[test]
fn a_final_read_of_a_lagging_register_proves_no_loss() {
    let lost = |before: &str| {
        let rows = format!("{before} +kill n3; -kill n3; n1 write 2; final; n2 read 1; end");
        reports("register", &rows).2["lost_writes"]["count"].as_u64()
    };
    assert_eq!(lost("n1 write 1; n2 read 1;"), Some(1));
    assert_eq!(lost("n1 write 1; n2 read null; n2 read null; n2 read null; n2 read 1;"), None);
}

#[test]
fn a_register_that_lost_many_writes_lost_one_value() {
    let (text, ..) =
        reports("register", "n1 write 1; n1 write 2; n1 write 3; final; n1 read null; end");
    assert!(
        text.contains("at least 3 of 3 acknowledged writes were lost; 1 key lost its latest write"),
        "{text}"
    );
    assert!(text.contains("finished writing 3"), "{text}");
}

#[test]
fn a_figure_that_the_budget_cut_short_says_so() {
    let rows =
        "n1 write 1; n1 read null; n1 read 1; n1 write 1 ok j; n1 read null ok j; n1 read 1 ok j";
    let history = history("register", rows);
    let report = |is_over: bool| {
        let (stop, mut options) = (move || is_over, CheckOptions::default());
        options.options.stop = Some(&stop);
        let result = squall_checker::check::check_history(&history, NodeTraceAvailability::Missing);
        let check = || (result, std::borrow::Cow::Borrowed(&history));
        Report::from_chosen_history(&history, ReportSections::ALL, (&options, None, false), check)
            .files()
            .report
    };
    assert!(report(false).contains("\n  2 of 4 reads were stale"), "{}", report(false));
    assert!(report(true).contains("at least 1 of 4 reads was stale"), "{}", report(true));
}

#[test]
fn a_loss_does_not_explain_stale_reads_of_writes_from_after_the_recovery() {
    let rows = format!(
        "n1 write 1; n1 read 1; +kill n1; -kill n1; n1 read null; {} n1 write 2 ok j; n1 read null ok j; \
         n1 read 2 ok j; final; n1 read null; n1 read null; n1 read null; end",
        idle(5)
    );
    let expected =
        ["lost write; needs a crash or no fault", "stale read; needs a crash or no fault"];
    assert_eq!(super::symptoms(&history("register", &rows)), expected);
}

#[test]
fn one_stale_read_before_a_crash_does_not_date_the_writes_that_the_crash_lost() {
    let rows = "n1 write 1; n1 write 2; n1 write 3; n1 write 4; n1 read 3; +kill n1; -kill n1; final; \
        n1 read null; end";
    assert_eq!(
        super::symptoms(&history("register", rows)),
        ["lost write; needs a crash or no fault"]
    );
}

#[test]
fn a_pause_is_not_blamed_for_what_a_crash_of_the_paused_node_lost() {
    let rows = format!(
        "n1 add 1; n1 add 2; n1 add 3; n1 add 4; n1 read [1,2,3,4]; +pause n1; {} +power n1; -pause n1; \
         -power n1; final; n1 read [1]; n2 read [1]; end",
        idle(6)
    );
    let (_, terminal, _) = reports("set", &rows);
    assert!(terminal.contains("likely cause: power (n1)"), "{terminal}");
}

/// Returns the ids of the faults that the first window of lost writes names, the likely one first.
fn suspects(workload: &str, rows: &str) -> (Option<u64>, Vec<u64>) {
    let window = &reports(workload, rows).2["lost_writes"]["windows"][0];
    let candidates = window["candidate_faults"].as_array().into_iter().flatten();
    (window["likely_fault"]["id"].as_u64(), candidates.filter_map(|it| it["id"].as_u64()).collect())
}

#[test]
fn a_write_that_the_nodes_showed_after_a_failover_was_lost_later() {
    let rows = format!(
        "n1 leads true; n2 leads false; n1 write 1; +power n1; n2 leads true; -power n1; {} n1 read 1; \
         n2 read 1; +wipe n2; -wipe n2; final; n2 read null; end",
        idle(40)
    );
    assert_eq!(suspects("register", &rows), (Some(1), vec![]));
}

#[test]
fn the_only_crash_of_a_writes_node_is_its_cause_however_long_before_the_write_was() {
    let rows = format!(
        "n1 write 1; {} +power n1; -power n1; {} final; n1 read null; end",
        idle(80),
        idle(80)
    );
    assert_eq!(suspects("register", &rows), (Some(0), vec![]));
}

/// One fault of a random run destroys an element, which is read on all nodes now and then until that.
#[test]
fn the_guilty_fault_is_never_ruled_out_and_none_is_named_that_the_reads_acquit() {
    const KINDS: [&str; 4] = ["kill", "power", "partition", "pause"];
    let mut n_singled_out = 0;
    for seed in 0..150 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let guilty = rng.random_range(0..4);
        let mut rows =
            "n1 leads true; n2 leads false; n3 leads false; n1 add 1; n1 add 2;".to_owned();
        let (mut leader, mut n_acquitted) = (1, 0);
        for id in 0..4 {
            let (kind, node) = match id == guilty {
                true => (KINDS[rng.random_range(0..2)], 1),
                false => (KINDS[rng.random_range(0..4)], rng.random_range(1..=3)),
            };
            rows += &format!("{} +{kind} n{node};", idle(rng.random_range(0..30)));
            if node == leader {
                leader = leader % 3 + 1;
                rows += &format!("n{node} leads false; n{leader} leads true;");
            }
            rows += &format!("-{kind} n{node}; {}", idle(rng.random_range(0..30)));
            if id < guilty && rng.random_bool(0.7) {
                rows += "n1 read [1,2]; n2 read [1,2]; n3 read [1,2];";
                n_acquitted = id + 1;
            } else if id == guilty {
                rows += "n1 read [1]; n2 read [1]; n3 read [1];";
            }
        }
        let (likely, candidates) =
            suspects("set", &format!("{rows} final; n1 read [1]; n2 read [1]; n3 read [1]; end"));
        let named = Vec::from_iter(likely.into_iter().chain(candidates));
        assert!(
            named.iter().all(|id| (n_acquitted..=guilty).contains(id)),
            "seed {seed}: {named:?} {rows}"
        );
        if n_acquitted == guilty {
            assert_eq!(likely, Some(guilty), "seed {seed}: {rows}");
            n_singled_out += 1;
        }
    }
    assert!(n_singled_out > 80, "{n_singled_out}");
}

#[test]
fn a_write_is_lost_to_the_partition_that_cut_off_its_node() {
    let rows = format!(
        "n2 write 1; +partition n1; n1 write 2; {} -partition n1; +kill n2; -kill n2; {} final; n3 read 1; end",
        idle(12),
        idle(40)
    );
    assert_eq!(suspects("register", &rows), (Some(0), vec![]));
}

#[test]
fn a_final_read_keeps_no_write_that_the_last_restart_of_its_node_lost() {
    let lost = |restarted: &str| {
        let rows = format!(
            "n1 write 1; n1 write 2; final; n1 read 2; +power {restarted} down; -power {restarted} down; n2 read 1; end"
        );
        reports("register", &rows).2["lost_writes"]["count"].as_u64()
    };
    assert_eq!(lost("n1"), Some(1));
    assert_eq!(lost("n2"), None);
}

#[test]
fn reads_that_miss_old_writes_again_share_a_window_until_the_next_fault() {
    let n_windows = |between: &str| {
        let rows = format!(
            "n1 write 1; +partition n2; n1 write 2; n2 read 1; -partition n2; {} {between} n2 read 1; \
             n2 read 2; end",
            idle(40)
        );
        reports("register", &rows).2["stale_reads"]["windows"].as_array().unwrap().len()
    };
    assert_eq!(n_windows(""), 1);
    assert_eq!(n_windows("+kill n2; -kill n2;"), 2);
}

#[test]
fn a_loss_on_disk_is_quoted_with_its_time_and_only_for_a_suspected_power_failure() {
    let terminal = |loss_ns: u64| {
        let rows = format!(
            "+power n1; -power n1; {} n1 write 1; n1 read 1; +power n1; -power n1; final; n1 read null; end",
            idle(30)
        );
        let mut history = history("register", &rows);
        let file = json!({"path": "wal", "bytes": 9, "age_ms": 5, "lost_name": false});
        let value = json!({"node": "n1", "files": [file], "scratch": []});
        let line = json!({"time": loss_ns, "type": "info", "process": "harness", "f": "power-loss", "value": value});
        let other = squall_checker::history::History::read(format!("{line}\n").as_bytes()).unwrap();
        history.marks.push(other.marks[0].clone());
        let report = Report::from_history(&history, NodeTraceAvailability::Missing);
        report.describe_decisive_loss()
    };
    assert_eq!(terminal(150_000_000), None);
    assert!(terminal(3_550_000_000).unwrap().starts_with("power failure at 3.550 s: n1 lost"));
}

#[test]
fn a_partition_that_only_stopped_the_writes_is_not_singled_out_beside_a_later_crash() {
    let adds = String::from_iter((2..20).map(|it| format!("n1 add {it}; ")));
    let rows = format!(
        "n1 add 1; {adds} +partition n1; {} -partition n1; {} +kill n1; -kill n1; final; n1 read [1]; end",
        idle(40),
        idle(8)
    );
    let (likely, candidates) = suspects("set", &rows);
    assert!(
        likely == Some(1) || likely.is_none() && candidates.contains(&1),
        "{likely:?} {candidates:?}"
    );
    // The store went on between the two, and that write outlived the crash.
    let rows = rows.replace("-partition n1;", "-partition n1; n1 add 20;").replace("[1]", "[1,20]");
    assert_eq!(suspects("set", &rows), (Some(0), vec![]));
}

#[test]
fn writes_that_a_leader_showed_long_after_the_failovers_are_lost_to_the_last_restart() {
    let rows = format!(
        "n1 leads true; n2 leads false; n1 write 1 ok a; n1 write 2 ok b; +partition n1; \
         n2 leads true; n1 leads false; -partition n1; n2 write 3 ok a; n2 write 4 ok c; +kill n2; \
         n1 leads true; n2 leads false; -kill n2; n1 write 5 ok c; {} final; n1 read 3 ok a; \
         n1 read 2 ok b; n1 read 5 ok c; {} +power n1 down; -power n1 down; n1 read null ok a; \
         n1 read null ok b; n1 read null ok c; end",
        idle(50),
        idle(30)
    );
    let (text, terminal, damage) = reports("register", &rows);
    let windows = damage["lost_writes"]["windows"].as_array().unwrap().iter();
    let causes =
        json!(Vec::from_iter(windows.map(|it| [&it["count"], &it["likely_fault"]["kind"]])));
    assert_eq!(causes, json!([[5, "power"]]), "{text}");
    assert!(terminal.contains("likely cause: power (n1)"), "{terminal}");
}

#[test]
fn writes_of_one_series_have_different_causes_if_reads_tell_them_apart() {
    let rows = format!(
        "n1 add 1; +partition n1; n1 add 2; n1 add 3; n1 add 4; n1 add 5; -partition n1; n1 add 6; \
         {} n1 read [1,6]; +wipe n1; -wipe n1; final; n1 read [1]; end",
        idle(50)
    );
    let (text, _, damage) = reports("set", &rows);
    let windows = damage["lost_writes"]["windows"].as_array().unwrap().iter();
    let causes =
        json!(Vec::from_iter(windows.map(|it| [&it["count"], &it["likely_fault"]["kind"]])));
    assert_eq!(causes, json!([[4, "partition"], [1, "wipe"]]), "{text}");
}

#[test]
fn a_final_read_keeps_no_write_once_its_node_has_stopped_serving() {
    let lost = |between: &str| {
        let rows = format!("n1 add 1; n1 add 2; final; n1 read [1,2]; {between}; n2 read [1]; end");
        reports("set", &rows).2["lost_writes"]["count"].as_u64()
    };
    assert_eq!(lost("n1 read null fail"), Some(1));
    assert_eq!(lost("n1 read null info"), None);
    assert_eq!(lost("n3 read null fail"), None);
    assert_eq!(lost("n1 read null fail; n1 read [1,2]"), None);
}

#[test]
fn a_write_that_only_a_deposed_leader_went_on_showing_is_lost_to_that_failover() {
    let cause = |reads: &str| {
        let rows = format!(
            "n1 leads true; n2 leads false; n3 leads false; n1 add 1; +partition n1; n1 add 2; \
             n2 leads true; -partition n1; {} {reads}; +kill n2; n3 leads true; -kill n2; final; \
             n3 read [1]; end",
            idle(50)
        );
        suspects("set", &rows)
    };
    assert_eq!(cause("n1 read [1,2]"), (Some(0), vec![]));
    let (likely, candidates) = cause("n2 read [1,2]; n1 read [1,2]");
    assert!(likely == Some(1) || likely.is_none() && candidates.contains(&1), "{likely:?}");
}

#[test]
fn a_power_failure_of_all_nodes_is_not_blamed_for_what_one_of_the_writer_destroyed() {
    let rows = format!(
        "n1 add 1; n1 add 2; n1 add 3; +torn n1; -torn n1; {} n1 add 4; n1 add 5; +power n1,n2; \
         -power n1,n2; final; n1 read []; end",
        idle(20)
    );
    let (text, _, damage) = reports("set", &rows);
    let windows = damage["lost_writes"]["windows"].as_array().unwrap().iter();
    let causes =
        json!(Vec::from_iter(windows.map(|it| [&it["count"], &it["likely_fault"]["kind"]])));
    assert_eq!(causes, json!([[3, "torn"], [2, "power"]]), "{text}");
}

#[test]
fn a_deposed_leader_that_goes_on_alone_loses_its_writes_to_its_own_failover() {
    let rows = format!(
        "n1 leads true; n2 leads false; n3 leads false; n1 add 1; +partition n1; n2 leads true; \
         -partition n1; n1 leads false; n2 add 2; {} n1 add 3; +kill n2; n3 leads true; -kill n2; \
         final; n3 read [1,2]; end",
        idle(50)
    );
    assert_eq!(suspects("set", &rows), (Some(0), vec![]));
}
