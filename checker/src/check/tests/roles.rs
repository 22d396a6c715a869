//! Tests the rules on clusters with roles, programs, groups and redirects.

use serde_json::{Value, json};

use super::evidence::{add_operation, run_evidence, vacuous_message, valid_notes};
use super::{RunHistoryFixture, check_run, valid_run_with};
use crate::history::History;
use crate::verdict::Verdict;

/// The time in milliseconds, the node, the group and whether the node leads it.
type TimedClaim<'a> = (u64, &'a str, Option<&'a str>, bool);

const LEADERS: [TimedClaim<'_>; 4] = [
    (11, "n1", None, true),
    (11, "n2", None, false),
    (11, "n4", None, true),
    (11, "n5", None, false),
];
const GROUPS: [TimedClaim<'_>; 2] = [(11, "n1", Some("a"), true), (11, "n2", Some("b"), true)];

/// Builds a run whose one-second fault causes `state`. The role `data` (n1 to n3) serves clients
/// and fails over in 0.5 s. The role `meta` (n4 to n6) needs 5 s.
fn run_with_roles(state: &Value, claims: &[&[TimedClaim<'_>]]) -> RunHistoryFixture {
    valid_run_with(|run| {
        let header = run.header.as_mut().unwrap();
        header["nodes"] = json!(["n1", "n2", "n3", "n4", "n5", "n6"]);
        let role = |name: &str, nodes: [&str; 3], ms: u64| {
            json!({
                "name": name, "nodes": nodes, "clients": name == "data",
                "has_leader": true, "takes_over_ms": ms,
            })
        };
        header["roles"] =
            json!([role("data", ["n1", "n2", "n3"], 500), role("meta", ["n4", "n5", "n6"], 5_000)]);
        run.edit_stage("applied", |it| it["resolved"] = json!({"resolved": {"state": state}}));
        add_operation(run, 1_500, ("read", "k"), "fail", Value::Null);
        run.add_harness_event("leader-watch", 10, json!({"takes_over_ms": 5_000}));
        for (ms, node, group, leads) in claims.concat() {
            let claim = json!({"node": node, "group": group, "leads": leads});
            run.add_harness_event("leader-claim", ms, claim);
        }
    })
}

fn n1_cut_from(nodes: &[&str]) -> Value {
    json!({"cuts": nodes.iter().flat_map(|&it| [["n1", it], [it, "n1"]]).collect::<Vec<_>>()})
}

fn counts(run: &RunHistoryFixture) -> Vec<u64> {
    run_evidence(run).failovers.iter().map(|count| count.leader_changes).collect()
}

#[test]
fn a_failover_in_one_role_does_not_count_for_another() {
    for state in [json!({"down": ["n1"]}), n1_cut_from(&["n2", "n3", "n4", "n5"])] {
        let run = run_with_roles(&state, &[&LEADERS, &[(1_600, "n5", None, true)]]);
        assert!(vacuous_message(&run).starts_with("no failover happened in the role data"));
        let run = run_with_roles(&state, &[&LEADERS, &[(1_600, "n2", None, true)]]);
        assert!(valid_notes(&run).contains("no failover was tested in the role meta"));
        assert_eq!(counts(&run), [1, 0]);
    }
}

#[test]
fn no_failover_is_required_if_the_leader_may_stay_or_a_role_has_no_majority() {
    for state in [
        json!({"down": ["n4"]}),
        json!({"down": ["n1/agent"]}),
        json!({"down": ["n1", "n2"]}),
        json!({"down": ["n1"], "paused": ["n2/agent"]}),
        json!({"down": ["n1", "n5", "n6"]}),
        n1_cut_from(&["n2", "n3"]),
        n1_cut_from(&["n4", "n5", "n6"]),
    ] {
        let notes = valid_notes(&run_with_roles(&state, &[&LEADERS]));
        assert!(notes.contains("no failover was tested in the role data"), "{state}");
    }
}

#[test]
fn a_group_must_fail_over_only_if_its_leader_was_the_only_victim() {
    let killed = json!({"down": ["n1"]});
    let message = vacuous_message(&run_with_roles(&killed, &[&GROUPS]));
    assert!(message.starts_with("no failover happened in group a of the role data"));
    for state in [json!({"down": ["n1", "n6"]}), n1_cut_from(&["n2", "n3", "n4", "n5"])] {
        valid_notes(&run_with_roles(&state, &[&GROUPS]));
    }
    let other_group = run_with_roles(&killed, &[&GROUPS, &[(1_600, "n3", Some("b"), true)]]);
    assert!(valid_notes(&other_group).contains("no failover happened in group a"));
}

#[test]
fn stale_and_permanent_rival_claims_to_a_group_are_not_failovers() {
    let claim = |ms, node, leads| (ms, node, Some("a"), leads);
    let (lost, back) = (claim(1_100, "n1", false), claim(2_100, "n1", true));
    let elected = claim(1_600, "n3", true);
    for (claims, expected) in [
        (vec![lost, back], 0),
        (vec![claim(12, "n3", true), lost, back], 0),
        (vec![lost, elected, back, claim(2_200, "n1", false)], 1),
        (vec![lost, elected, back, claim(2_200, "n3", false)], 2),
    ] {
        assert_eq!(counts(&run_with_roles(&json!({}), &[&GROUPS, &claims])), [expected, 0]);
    }
}

#[test]
fn a_role_that_no_fault_reached_gets_a_note() {
    let notes = |state| valid_notes(&run_with_roles(&state, &[]));
    assert!(notes(json!({"down": ["n2/agent"]})).contains("no fault reached the role meta;"));
    assert!(!notes(json!({"down": ["n2", "n5"]})).contains("no fault reached"));
}

#[test]
fn a_redirect_answers_a_final_read() {
    let mut run = run_with_roles(&json!({}), &[]);
    run.final_reads.truncate(2);
    assert_eq!(vacuous_message(&run), "node n3 is running but served no final read");
    run.add_harness_event("redirected-read", 3_200, json!({"node": "n3", "to": "n1"}));
    valid_notes(&run);
}

#[test]
fn each_role_has_its_own_terms() {
    for (rival, expected) in [("n4", Verdict::Valid), ("n2", Verdict::Invalid)] {
        let mut run = run_with_roles(&json!({}), &[]);
        for node in ["n1", rival] {
            let line = json!({"node": node, "term": 2, "decides": true});
            run.add_harness_event("logged-leader", 600, line);
        }
        assert_eq!(check_run(&run).verdict, expected, "{rival}");
    }
}

#[test]
fn a_redirected_operation_belongs_to_the_node_that_answered() {
    let text = r#"{"squall_history":1,"nodes":["n1","n2"]}
{"index":0,"time":1,"type":"invoke","process":0,"f":"write","key":"k","value":1,"node":"n1"}
{"index":1,"time":2,"type":"ok","process":0,"f":"write","key":"k","value":1,"node":"n2"}
"#;
    let history = History::read(text.as_bytes()).unwrap();
    assert_eq!(history.node(&history.operations[0]), Some("n2"));
}
