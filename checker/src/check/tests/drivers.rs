//! Tests the rules for drivers and assertions, against an oracle that tries every combination.

use serde_json::{Value, json};

use super::{RunHistoryFixture, check_run, valid_run_with};
use crate::check::assertions::assertion_rule;
use crate::verdict::Verdict;

const BEFORE_HEAL_MS: u64 = 1_500;
const AFTER_HEAL_MS: u64 = 2_600;

fn run_without_client(commands: &[&str]) -> RunHistoryFixture {
    valid_run_with(|run| {
        (run.warm_up, run.recovery, run.final_reads) = (0, 0, Vec::new());
        let header = run.header.as_mut().expect("a run has a header");
        (header["clients"], header["workload"]) = (json!(0), json!("driver"));
        header["driver"] = json!(commands);
    })
}

fn assertion(source: &str, kind: &str, condition: Option<bool>) -> Value {
    json!({"source": source, "message": "m", "kind": kind, "condition": condition})
}

fn exit(command: &str, ending: &str, code: i32) -> Value {
    json!({"command": command, "source": command, "seed": 1, "ending": ending, "code": code})
}

#[test]
#[ignore = "a long sweep"]
fn the_verdict_agrees_with_the_manual_for_every_combination_of_events() {
    let times = [BEFORE_HEAL_MS, AFTER_HEAL_MS];
    let kinds = ["always", "always-or-unreachable", "sometimes", "reachable", "unreachable"];
    let conditions = [None, Some(true), Some(false)];
    let endings = [("exited", 0), ("exited", 3), ("stopped", 143), ("not-started", 127)];
    let finals = [None, Some(("exited", 0)), Some(("exited", 1)), Some(("timed-out", 143))];
    for case in 0..2 * 5 * 3 * 2 * 4 * 2 * 4 {
        let mut rest = case;
        let mut pick = |count: usize| {
            let index = rest % count;
            rest /= count;
            index
        };
        let (source, kind) = (["driver 1", "n1"][pick(2)], kinds[pick(5)]);
        let (condition, reported_ms) = (conditions[pick(3)], times[pick(2)]);
        let ((ending, code), ended_ms, finally) =
            (endings[pick(4)], times[pick(2)], finals[pick(4)]);
        let mut run = run_without_client(&["run", "finally"][..1 + usize::from(finally.is_some())]);
        run.add_harness_event("assertion", reported_ms, assertion(source, kind, condition));
        run.add_harness_event("driver-exit", ended_ms, exit("run", ending, code));
        if let Some((ending, code)) = finally {
            run.add_harness_event("driver-exit", 3_500, exit("finally", ending, code));
        }
        let has_failed = (kind.starts_with("always") && condition == Some(false))
            || (kind == "unreachable" && condition.is_some());
        let is_check = kind.starts_with("always") && condition.is_some();
        let has_finished = code == 0 && ended_ms == AFTER_HEAL_MS;
        let expected = match finally {
            _ if has_failed || code == 3 || finally == finals[2] => Verdict::Invalid,
            _ if code == 127 => Verdict::HarnessError,
            Some(("timed-out", _)) => Verdict::Unknown,
            Some(_) => Verdict::Valid,
            None if is_check && source == "n1" && has_finished => Verdict::Valid,
            None if is_check && source != "n1" && reported_ms == AFTER_HEAL_MS => Verdict::Valid,
            None => Verdict::Vacuous,
        };
        assert_eq!(check_run(&run).verdict, expected, "{:?}", run.events);
    }
}

#[test]
fn a_node_s_assertion_counts_only_if_the_workload_reached_it() {
    for (times_ms, has_heard, exited_ms, expected) in [
        ([200, 2_100], true, 2_000, Verdict::Valid),
        ([200, 300], true, 2_000, Verdict::Vacuous),
        ([50, 2_100], true, 2_000, Verdict::Vacuous),
        ([200, 2_100], false, 2_000, Verdict::Vacuous),
        ([1_600, 2_100], true, 1_500, Verdict::Vacuous),
    ] {
        let mut run = run_without_client(&["run"]);
        run.add_harness_event("drivers-begin", 100, json!({}));
        for reported_ms in times_ms {
            run.add_harness_event("assertion", reported_ms, assertion("n1", "always", Some(true)));
        }
        let killed = json!({"node": "n1", "expected": true, "status": "SIGKILL"});
        run.add_harness_event("exit", exited_ms, killed);
        run.add_harness_event("driver-exit", AFTER_HEAL_MS, exit("run", "exited", 0));
        let activity = json!({"has_printed": true, "has_heard": has_heard});
        run.add_harness_event("driver-activity", 3_000, activity);
        assert_eq!(check_run(&run).verdict, expected, "{:?}", run.events);
    }
}

#[test]
fn finally_needs_a_sign_of_life_from_run() {
    for (has_printed, has_heard) in [(false, false), (true, false), (false, true)] {
        let mut run = run_without_client(&["run", "finally"]);
        run.add_harness_event("driver-exit", 3_000, exit("run", "stopped", 143));
        let activity = json!({"has_printed": has_printed, "has_heard": has_heard});
        run.add_harness_event("driver-activity", 3_000, activity);
        run.add_harness_event("driver-exit", 3_500, exit("finally", "exited", 0));
        let expected = if has_printed || has_heard { Verdict::Valid } else { Verdict::Vacuous };
        assert_eq!(check_run(&run).verdict, expected);
    }
}

#[test]
fn a_check_has_a_verdict_only_if_its_word_and_its_exit_code_agree() {
    let words = ["valid", "invalid", "unknown", "vacuous"];
    for (said, code) in (0..5).flat_map(|said| (0..5).map(move |code| (said, code))) {
        let run = valid_run_with(|run| {
            let mut event = exit("check", "exited", code);
            event["said"] = json!(words.get(said));
            run.add_harness_event("driver-exit", 3_500, event);
        });
        let agreed = words.get(said).filter(|_| said as i32 == code);
        assert_eq!(check_run(&run).verdict.label(), *agreed.unwrap_or(&"harness error"));
    }
}

#[test]
fn a_missing_or_damaged_outcome_is_not_valid() {
    let verdict = |f: &'static str, value: Value| {
        let mut run = run_without_client(&["run", "finally"]);
        run.add_harness_event(
            "assertion",
            AFTER_HEAL_MS,
            assertion("driver 1", "always", Some(true)),
        );
        run.add_harness_event("driver-exit", 3_000, exit("run", "stopped", 143));
        run.add_harness_event("driver-exit", 3_500, exit("finally", "exited", 0));
        match f {
            "" => drop(run.events.pop()),
            f => run.add_harness_event(f, 3_600, value),
        }
        check_run(&run).verdict
    };
    assert_eq!(verdict("assertions-omitted", json!({"limit": 1})), Verdict::Valid);
    assert_eq!(verdict("", Value::Null), Verdict::Unknown);
    assert_eq!(
        verdict("assertions-lost", json!({"source": "n1", "reason": "x"})),
        Verdict::Unknown
    );
    assert_eq!(verdict("assertion", json!({"kind": "alwayz"})), Verdict::Unknown);
    assert_eq!(verdict("assertiom", assertion("n1", "always", Some(false))), Verdict::Unknown);
}

#[test]
fn a_failure_beside_a_client_shows_its_place_its_faults_and_its_details() {
    let mut event = assertion("n2", "always", Some(false));
    (event["location"], event["details"]) = (json!("log.go:7 in append"), json!({"index": 4}));
    let run = valid_run_with(|run| run.add_harness_event("assertion", AFTER_HEAL_MS, event));
    let finding = check_run(&run).findings.remove(0);
    assert_eq!(
        (finding.rule.as_str(), &*finding.message),
        ("assertion \"m\"", "assertion failed: `m`")
    );
    let evidence = [
        "reported by n2 at 2.600 s, from log.go:7 in append",
        "faults before it, latest first: fault 1 (partition) from 1.000 s to 2.010 s",
        "details: {\"index\":4}",
    ];
    assert_eq!(finding.evidence, evidence);
}

#[test]
fn different_messages_are_different_rules() {
    let long = "x".repeat(300);
    let messages = ["a: b", "a b", "a 1", "a 2", &long, &format!("{long}y")];
    let rules: std::collections::BTreeSet<_> = messages.map(assertion_rule).into();
    assert_eq!(rules.len(), messages.len());
    assert!(rules.iter().all(|rule| !rule.as_str().contains(": ")));
}

#[test]
fn test_commands_are_evidence_only_if_a_check_passed_and_the_load_met_the_faults() {
    let loads =
        [("run", "parallel_driver_"), ("run", "singleton_driver_"), ("anytime", "anytime_")];
    for (command, prefix) in loads {
        for ended_ms in [10, BEFORE_HEAL_MS, AFTER_HEAL_MS] {
            for last in [None, Some(("eventually", 0)), Some(("finally", 0)), Some(("finally", 2))]
            {
                let mut run = run_without_client(&[]);
                let mut add = |command: &str, name: &str, at_ms, code| {
                    let mut exit = exit(command, "exited", code);
                    (exit["test"], exit["service"]) = (json!(format!("t/{name}")), json!("client"));
                    run.add_harness_event("driver-exit", at_ms, exit);
                };
                add(command, prefix, ended_ms, 0);
                last.inspect(|(command, code)| add(command, "last", 3_500, *code));
                let is_check = prefix != "parallel_driver_" && ended_ms == AFTER_HEAL_MS;
                let expected = match last {
                    Some((_, 2)) => Verdict::Invalid,
                    _ if ended_ms > 10 && (is_check || last.is_some()) => Verdict::Valid,
                    _ => Verdict::Vacuous,
                };
                assert_eq!(check_run(&run).verdict, expected, "{:?}", run.events);
            }
        }
    }
}

#[test]
fn an_early_check_or_one_beside_hung_drivers_is_no_evidence() {
    for (driver, anytime_ms, source, expected) in [
        (("exited", 0), AFTER_HEAL_MS, "first test", Verdict::Valid),
        (("exited", 0), 10, "first test", Verdict::Vacuous),
        (("exited", 0), 10, "service-client", Verdict::Vacuous),
        (("stopped", 143), AFTER_HEAL_MS, "anytime test", Verdict::Vacuous),
    ] {
        let mut run = run_without_client(&[]);
        run.add_harness_event("assertion", 5, assertion(source, "always", Some(true)));
        let exits =
            [(anytime_ms, exit("anytime", "exited", 0)), (3_000, exit("run", driver.0, driver.1))];
        for (at_ms, mut exit) in exits {
            (exit["test"], exit["service"]) = (json!("t/name"), json!("client"));
            run.add_harness_event("driver-exit", at_ms, exit);
        }
        assert_eq!(check_run(&run).verdict, expected, "{:?}", run.events);
    }
}

#[test]
fn a_hidden_assertion_is_invalid_and_a_hidden_exit_code_unknown() {
    let assertion = json!({"assertion": {"at_ns": 1, "crash": {"key": "AssertionError in f"}}});
    let stage = json!({"stage": {"at_ns": 1, "stage": "grep lost log", "code": 1}});
    for (ending, hidden, expected) in [
        ("exited", &assertion, Verdict::Invalid),
        ("stopped", &assertion, Verdict::Invalid),
        ("timed-out", &assertion, Verdict::Invalid),
        ("failed-early", &assertion, Verdict::HarnessError),
        ("exited", &stage, Verdict::Unknown),
        ("exited", &Value::Null, Verdict::Valid),
    ] {
        let mut run = valid_run_with(|_| ());
        let mut exit = exit("finally", ending, 0);
        exit["hidden_failure"] = hidden.clone();
        run.add_harness_event("driver-exit", 3_500, exit);
        run.add_harness_event("stack-trace", 3_500, json!({"source": "finally", "error": "EOF"}));
        let result = check_run(&run);
        assert_eq!(result.verdict, expected, "{ending}: {hidden}");
        let mut evidence = result.findings.iter().flat_map(|finding| &finding.evidence);
        let has_remedy = evidence.any(|line| line.contains("`{ grep lost log || true; }`"));
        assert_eq!(has_remedy, *hidden == stage);
    }
}
