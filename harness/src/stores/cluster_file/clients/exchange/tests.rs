//! Tests what the exchange concludes from recorded responses, and that its proposals work.

use squall_checker::history::responses::MeaningBasis::{self, Confirmed, Guessed};
use squall_workloads::ClientOperation;

use super::super::redirect_targets::RedirectTargets;
use super::super::redirect_targets::tests::targets;
use super::diagnosis::SurveyProblem::{self, HiddenRefusal, NoService, NotUnderstood};
use super::inference::INFERENCES_MAX;
use super::operations::{TRIAL_VALUE, TrialObject};
use super::survey::{NodeResponses, NodeSurvey, TrialWrite};
use super::*;
use crate::stores::client::raw_exchange::ResponseStatus::{Complete, ExitCode, Grpc, Http};
use crate::stores::cluster_file::ClusterFile;

/// A node's responses to a write, and to reads of that key, of a key that n1 has, and of an unused
/// key. Each begins with its status and a space.
pub(super) type Responses<'a> = [&'a str; 4];

/// Parses a status, a space and a text.
pub(super) fn parse_response(table: &str, line: &str) -> RawResponse {
    let (code, text) = line.split_once(' ').unwrap();
    let status = match (table, code.parse().unwrap()) {
        ("http", code) => Http(code),
        ("grpc", code) => Grpc(code),
        ("command", code) => ExitCode(code),
        _ => Complete,
    };
    RawResponse::new(status, text.as_bytes())
}

/// Returns the problem of a store whose nodes respond like this, and the message.
fn examine(table: &str, rules: &str, nodes: &[Responses<'_>]) -> (Option<SurveyProblem>, String) {
    let (_, problem, message) = exchange(table, rules, nodes);
    (problem, message)
}

fn compile(table: &str, rules: &str) -> ResponseRules {
    let requests = "read = 'GET /$KEY'\nwrite = 'PUT /$KEY/$VALUE'";
    let proto = if table == "grpc" { "proto = 'kv.proto'" } else { "" };
    let file = format!("port = 1\nrun = 'x'\n[{table}]\n{proto}\n{requests}\n{rules}");
    let file = ClusterFile::from_toml(&file).expect(rules);
    let (transport, table) = (file.request_transport().unwrap(), file.request_table().unwrap());
    ResponseRules::new(transport, &table, &file.inferred_rules).unwrap()
}

/// Also returns the rules, with what the exchange confirmed.
pub(super) fn exchange(
    table: &str,
    rules: &str,
    nodes: &[Responses<'_>],
) -> (ResponseRules, Option<SurveyProblem>, String) {
    let rules = compile(table, rules);
    let survey = survey(&rules, nodes);
    confirm(&survey, &rules);
    let message = match survey.problem() {
        Some(problem) => survey.explain(problem, Some(&rules), &two_targets()).message,
        None => survey.advise_on_responses(Some(&rules), &two_targets()),
    };
    (rules, survey.problem(), message)
}

/// Returns the rules with which a run goes on, or `None` if it stops.
pub(super) fn infer(table: &str, rules: &str, nodes: &[Responses<'_>]) -> Option<ResponseRules> {
    let mut rules = compile(table, rules);
    for _ in 0..=INFERENCES_MAX {
        let survey = survey(&rules, nodes);
        let Some(problem) = survey.problem() else {
            confirm(&survey, &rules);
            return Some(rules);
        };
        let proposed = survey.explain(problem, Some(&rules), &two_targets()).rules;
        let proved = survey.keep_proved(proposed, &two_targets());
        rules = rules.with_inferred(&proved.or(rules.inferred.clone())).unwrap();
    }
    None
}

fn two_targets() -> RedirectTargets {
    targets(&[("10.0.0.1:1", None), ("10.0.0.2:1", None)])
}

fn confirm(survey: &NodeSurvey, rules: &ResponseRules) {
    survey.confirm_responses(rules);
    survey.absences().filter(|it| it.error().is_none()).for_each(|it| it.confirm("read", rules));
}

fn survey(rules: &ResponseRules, nodes: &[Responses<'_>]) -> NodeSurvey {
    let table = rules.transport.name();
    let mut survey = NodeSurvey::new(TrialObject::Register);
    for (node, responses) in ["n1", "n2", "n3"].into_iter().zip(nodes) {
        let attempt = |index: usize, operation: ClientOperation| {
            let response = parse_response(table, responses[index]);
            let (node, request) = (node.to_owned(), operation.to_string());
            let outcome = rules.classify(&operation, &response);
            ExchangeAttempt {
                last_node: node.clone(),
                node,
                request,
                outcome,
                response: Some(response),
            }
        };
        let [read, written, unwritten] =
            [1, 2, 3].map(|it| Some(attempt(it, ClientOperation::read("k"))));
        let write = attempt(0, ClientOperation::write("k", TRIAL_VALUE));
        let trial = TrialWrite {
            key: node.into(),
            write,
            read,
            is_delayed: responses[0].contains("later"),
        };
        survey.record(trial.clone());
        survey.record_node(node, NodeResponses { trial, written, unwritten });
    }
    let usual = survey.absences().next().cloned();
    survey.usual_absence = usual;
    survey
}

/// Checks the proposed lines, and that no problem remains with them.
fn assert_proposes(
    table: &str,
    rules: &str,
    nodes: &[Responses<'_>],
    expected: (SurveyProblem, &[&str]),
) {
    let (problem, message) = examine(table, rules, nodes);
    let (_, lines) = message.split_once("]`:\n").expect(&message);
    let proposed = lines.lines().map(|it| it.split("  #").next().unwrap().trim());
    assert_eq!(
        (problem, &Vec::from_iter(proposed)[..]),
        (Some(expected.0), expected.1),
        "{message}"
    );
    assert_eq!(examine(table, &format!("{rules}\n{lines}"), nodes), (None, String::new()));
}

fn working<'a>(write: &'a str, value: &'a str, absent: &'a str) -> Responses<'a> {
    [write, value, value, absent]
}

const LEADER: Responses<'_> = [
    r#"200 {"success": true, "index": 5}"#,
    r#"200 {"v": 424242}"#,
    r#"200 {"v": 424242}"#,
    "404 ",
];

#[test]
fn a_success_that_looks_like_a_refusal_is_quoted_with_the_lines_to_add() {
    let nodes = [LEADER, [r#"200 {"success": false, "leader": "n1"}"#; 4]];
    let lines = [
        r#"ok = ['"success": true, "index"']"#,
        "absent = ['']",
        r#"failed = [{ regex = '\A\{"success": false, "leader": "[\w./+-]*\d[\w./+-]*"\}\s*\z' }]"#,
        "leader_hint = '/leader'",
    ];
    assert_proposes("http", "value = '/v'", &nodes, (HiddenRefusal, &lines));
    let (_, message) = examine("http", "value = '/v'", &nodes);
    assert!(message.contains(r#"n1:   status 200: {"success": true"#), "{message}");
    assert!(message.contains(r#"n2:   status 200: {"success": false"#), "{message}");
}

#[test]
fn a_read_can_be_a_hidden_refusal_too() {
    let follower = ["409 no", "200 not leader", "200 not leader", "200 not leader"];
    let nodes = [working("200 ", "200 424242", "404 "), follower];
    let lines = ["ok = ['']", "absent = ['']", r"failed = [{ regex = '\Anot leader\s*\z' }]"];
    assert_proposes("http", "", &nodes, (HiddenRefusal, &lines));
}

#[test]
fn lag_lost_writes_and_corrupt_values_are_left_to_the_checker() {
    let lost = [r#"200 {"success": true, "index": 617}"#, "404 ", "404 ", "404 "];
    let forwards = [r#"202 {"queued": true}"#, LEADER[1], LEADER[1], "404 "];
    let corrupts = [LEADER[0], r#"200 {"v": "x"}"#, r#"200 {"v": "x"}"#, "404 "];
    for other in [lost, forwards, corrupts, ["409 "; 4]] {
        for nodes in [[LEADER, other], [other, LEADER]] {
            assert_eq!(examine("http", "value = '/v'", &nodes), (None, String::new()));
        }
    }
}

#[test]
fn all_lines_are_proposed_at_once() {
    let leader = working("0 OK", "0 VALUE squall-trial1 424242", "0 (nil)");
    let lines = [
        "ok = ['OK']",
        r"value = '^VALUE \S+ (\S+)$'",
        "absent = ['(nil)']",
        r"failed = [{ regex = '\AERR not leader, try [\w./+-]*\d[\w./+-]*:\d+\s*\z' }]",
        r"leader_hint = '^ERR not leader, try (\S+):\S+$'",
    ];
    let nodes = [leader, ["0 ERR not leader, try 10.0.0.1:7000"; 4]];
    assert_proposes("tcp", "", &nodes, (NotUnderstood, &lines));

    let grpc =
        working("0 {}\n", "0 {\n  \"value\": \"424242\"\n}\n", "69 ERROR:\n  Code: NotFound");
    let lines =
        [r"ok = [{ regex = '\A\{\}\s*\z' }]", "value = '/value'", "absent = ['Code: NotFound']"];
    assert_proposes("command", "", &[grpc], (NotUnderstood, &lines));

    let json = |fields| format!(r#"0 {{"result": null, "leader_hint": {fields}}}"#);
    let (done, refusal) = (json(r#"null, "error": null"#), json(r#"1, "error": "not leader""#));
    let (_, message) = examine("tcp", "", &[working(&done, "0 424242", &done), [&refusal; 4]]);
    assert!(message.contains(r#", "error": "not leader"\}\s*\z' }]"#), "{message}");
    assert!(message.ends_with("leader_hint = '/leader_hint'"), "{message}");

    let silent = working("0 ", "0 424242", "0 ");
    assert_proposes("command", "", &[silent], (NotUnderstood, &["ok = ['']", "absent = ['']"]));

    let shared = [working("200 ", "200 424242", "500 key not found"), ["500 not leader"; 4]];
    let lines = ["absent = ['key not found']", r"failed = [{ regex = '\Anot leader\s*\z' }]"];
    assert_proposes("http", "", &shared, (NotUnderstood, &lines));
}

#[test]
fn a_response_that_may_precede_the_effect_is_never_proposed_as_a_failure() {
    let advice = |response| examine("http", "value = '/v'", &[LEADER, [response; 4]]);
    assert!(
        advice("503 not the leader").1.contains(r"failed = [{ regex = '\Anot the leader\s*\z' }]")
    );
    for response in ["503 commit timed out", "504 ", "503 no quorum", "503 leader n1 unreachable"] {
        assert_eq!(advice(response), (None, String::new()));
    }
    let (problem, message) = advice(r#"200 {"success": false, "message": "timeout"}"#);
    assert!(problem == Some(HiddenRefusal) && message.contains("ok = ["), "{message}");
    assert!(!message.contains("failed = ["), "{message}");
}

#[test]
fn a_store_that_returns_nothing_is_described_without_a_proposal() {
    for (responses, expected) in [
        (["400 bad request"; 4], "no node acknowledged a write"),
        (["200 ", "404 ", "404 ", "404 "], "no node returned a value that was written"),
    ] {
        let (problem, message) = examine("http", "", &[responses]);
        assert!(problem == Some(NoService) && message.contains(expected), "{message}");
        assert!(message.contains("write k 424242") && !message.contains("set in"), "{message}");
    }
}

#[test]
fn another_form_of_success_with_a_late_effect_is_pointed_out() {
    let late = [r#"200 {"success": false, "when": "later"}"#, LEADER[1], LEADER[1], "404 "];
    let (problem, note) = examine("http", "value = '/v'", &[LEADER, late]);
    assert!(problem.is_none() && note.contains(r#"ok = ['"success": true, "index"']"#), "{note}");
}

#[test]
fn a_proposal_has_no_timestamp_and_no_greeting() {
    let leader = working("0 Welcome to the store\nOK", "0 Welcome to the store\n424242", "0 nil");
    let (_, message) = examine("command", "", &[leader, ["1 08:00:22 try n1, 0 ms"; 4]]);
    assert!(message.contains("ok = ['OK']"), "{message}");
    assert!(message.ends_with(r"leader_hint = '^\S+:\S+:\S+ try (\S+), \d+ ms$'"), "{message}");
}

#[test]
fn a_proposal_matches_the_secret_behind_a_mask() {
    let (_, message) =
        examine("http", "value = '/v'", &[LEADER, ["503 not leader for ${KEY_2}!"; 4]]);
    assert!(message.contains(r"'\Anot leader for .+!\s*\z'"), "{message}");
}

/// Returns the basis of a response to a read, or `None` if it has no result.
fn basis_of_read(rules: &ResponseRules, line: &str) -> Option<MeaningBasis> {
    let response = parse_response(rules.transport.name(), line);
    let outcome = rules.classify(&ClientOperation::read("k"), &response);
    matches!(outcome, ClientOutcome::Ok(_)).then(|| rules.assess("read", &response, &outcome).basis)
}

#[test]
fn an_inferred_rule_is_confirmed_only_for_the_forms_that_were_seen() {
    let rules = infer("http", "", &[LEADER]).unwrap();
    assert_eq!(rules.inferred.lines(), ["value = '/v'"]);
    assert_eq!(basis_of_read(&rules, r#"200 {"v": 7}"#), Some(Confirmed));
    assert_eq!(basis_of_read(&rules, r#"200 {"v": 7, "stale": true}"#), Some(Guessed));

    let rules = infer("tcp", "", &[working("0 OK", "0 424242", "0 not found")]).unwrap();
    assert_eq!(rules.inferred.lines(), ["ok = ['OK']", "absent = ['not found']"]);
    assert_eq!(basis_of_read(&rules, "0 not found"), Some(Confirmed));
    assert_eq!(basis_of_read(&rules, "0 leader not found"), Some(Guessed));
}

#[test]
fn a_rule_in_the_file_is_never_replaced() {
    assert!(infer("http", "value = '/other'", &[LEADER]).is_none());
    let store = working("0 STORED", "0 424242", "0 nil");
    assert!(infer("tcp", "ok = ['OK']", &[store]).is_none());
    let rules = infer("tcp", "ok = ['STORED']", &[store]).unwrap();
    assert_eq!(rules.inferred.lines(), ["absent = ['nil']"]);
}

#[test]
fn a_success_without_an_effect_is_ruled_out_only_if_it_says_that_it_is_a_refusal() {
    let rules = infer("http", "", &[LEADER, [r#"200 {"success": false}"#; 4]]).unwrap();
    assert_eq!(basis_of_read(&rules, r#"200 {"success": false}"#), None);
    assert!(rules.table.failed.is_empty());
    let loses = [r#"200 {"success": true, "buffered": true}"#, "404 ", LEADER[1], "404 "];
    assert!(infer("http", "", &[LEADER, loses]).is_none());
}

#[test]
fn a_missing_key_that_looks_like_any_error_stays_a_guess() {
    let rules = infer("command", "", &[working("0 OK", "0 424242", "1 ")]).unwrap();
    assert_eq!(basis_of_read(&rules, "1 "), Some(Guessed));

    let leader = working(r#"0 {"ok":true}"#, r#"0 {"value":"424242"}"#, "0 {}");
    let basis = |follower| basis_of_read(&infer("grpc", "", &[leader, follower]).unwrap(), "0 {}");
    assert_eq!(basis([r#"0 {"notLeader":true}"#; 4]), Some(Confirmed));
    assert_eq!(basis(["14 UNAVAILABLE: not the leader"; 4]), Some(Confirmed));
    assert_eq!(basis(["0 {}"; 4]), Some(Guessed));
}

#[test]
fn no_grpc_status_is_a_definite_failure_unless_the_file_says_so() {
    let rules = compile("grpc", "value = '/value'\nfailed = [9]");
    let fails = |code: &u16| {
        let response = parse_response("grpc", &format!("{code} why"));
        matches!(
            rules.classify(&ClientOperation::write("k", 1), &response),
            ClientOutcome::Failed(_)
        )
    };
    assert_eq!(Vec::from_iter((0..=16).filter(fails)), [9]);
    for omitted in ["0 {}", "5 NOT_FOUND"] {
        let outcome = rules.classify(&ClientOperation::read("k"), &parse_response("grpc", omitted));
        assert_eq!(outcome, ClientOutcome::Ok(ObservedValue::Nothing));
    }
}

#[test]
fn later_writes_are_asked_for_although_the_first_one_was_dropped() {
    let rules = compile("http", "");
    let dropped = survey(&rules, &[["200 ", "404 ", "404 ", "404 "]]).unread.remove(0);
    let mut survey = NodeSurvey::new(TrialObject::Register);
    for key in ["a", "b", "c", "d"] {
        survey.record(TrialWrite { key: key.into(), ..dropped.clone() });
    }
    assert_eq!(Vec::from_iter(survey.unread.iter().map(|it| &*it.key)), ["a", "c", "d"]);
}
