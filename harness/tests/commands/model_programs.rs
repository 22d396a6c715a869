//! Tests `squall check --model-program` with the manual's examples and with faulty programs.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::common::{
    CapturedOutput, Squall, exit_code, interrupt, require_python, wait_for_output,
};

const MANUAL: &str = include_str!("../../../docs/models.md");
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/models");

const BOTH_WIN: &str = r#"{"client":1,"start":100,"end":150,"op":"put","key":"a","value":"a","etag":"e1","status":200}
{"client":2,"start":200,"end":400,"op":"put","key":"a","value":"b","if_match":"e1","etag":"e2","status":200}
{"client":3,"start":210,"end":410,"op":"put","key":"a","value":"c","if_match":"e1","etag":"e3","status":200}
"#;

const CREATED_TWICE: &str = r#"{"client":1,"start":100,"end":150,"op":"put","key":"a","value":"a","if_none_match":"*","status":200}
{"client":2,"start":200,"end":250,"op":"put","key":"a","value":"b","if_none_match":"*","status":200}
"#;

const EXPIRES: &str = r#"{"client":1,"start":1000000000,"end":1001000000,"op":"put","key":"s","value":"a","ttl":1}
{"client":2,"start":1200000000,"end":1201000000,"op":"get","key":"s","value":"a"}
{"client":3,"start":3000000000,"end":3001000000,"op":"get","key":"s","value":null}
"#;

const SCAN_MISSES: &str = r#"{"client":1,"start":100,"end":150,"op":"put","key":"a","value":1}
{"client":2,"start":200,"end":250,"op":"put","key":"b","value":2}
{"client":1,"start":400,"end":450,"op":"scan","key":"a","end_key":"z","value":[["a",1]]}
"#;

const REFUSED_CAS: &str = r#"{"time":1,"type":"invoke","process":0,"f":"write","key":"k","value":1}
{"time":2,"type":"ok","process":0,"f":"write","key":"k","value":1}
{"time":3,"type":"invoke","process":0,"f":"cas","key":"k","value":[1,2]}
{"time":4,"type":"fail","process":0,"f":"cas","key":"k","value":[1,2],"error":{"kind":"mismatch"}}
"#;

/// Returns a model program in shell that answers each `step` request with the given command.
fn shell_model(step: &str) -> String {
    format!(
        r#"while read -r line; do case $line in
*'"init"'*) echo '{{"state":0}}';;
*'"partition"'*) echo '{{"partition":null}}';;
*) {step};;
esac; done"#
    )
}

const ALLOW_STEP: &str = r#"echo '{"states":[0]}'"#;

fn with_history(history: &str) -> Squall {
    let squall = Squall::new();
    fs::write(squall.dir().join("h.jsonl"), history).expect("the history can be saved");
    squall
}

fn check(squall: &Squall, program: &str, options: &[&str]) -> CapturedOutput {
    squall.run(&[&["check", "h.jsonl", "--model-program", program], options].concat())
}

fn example(name: &str) -> String {
    require_python();
    format!("python3 '{EXAMPLES}/{name}.py'")
}

fn assert_output(output: &CapturedOutput, code: i32, expected: &[&str]) {
    assert_eq!(exit_code(output), code, "{}", output.text());
    for fragment in expected {
        assert!(output.text().contains(fragment), "no `{fragment}` in {}", output.text());
    }
}

#[test]
fn the_examples_are_short_and_the_manual_shows_them_as_they_are() {
    let files = fs::read_dir(EXAMPLES).unwrap().flatten();
    let programs: Vec<String> = files.filter_map(|it| fs::read_to_string(it.path()).ok()).collect();
    assert!(programs.iter().all(|program| program.lines().count() <= 30));
    let is_shown = |program: &&String| MANUAL.contains(&format!("```python\n{program}```"));
    assert_eq!(programs.iter().filter(is_shown).count(), MANUAL.matches("```python").count());
}

#[test]
fn the_examples_tell_valid_from_invalid() {
    let loses = BOTH_WIN.replace(r#""etag":"e3","status":200"#, r#""status":412"#);
    for (name, history, code) in [
        ("etags", BOTH_WIN, 1),
        ("etags", &loses, 0),
        (
            "etags",
            &loses.replace(r#""if_match":"e1","etag":"e2","status":200"#, r#""status":503"#),
            0,
        ),
        (
            "etags",
            &loses.replace(r#""if_match":"e1","etag":"e2","status":200"#, r#""status":404"#),
            1,
        ),
        ("etags", &loses.replace(r#""start":200,"end":400"#, r#""start":500,"end":600"#), 1),
        ("etags", CREATED_TWICE, 1),
        ("expiry", EXPIRES, 0),
        ("expiry", &EXPIRES.replace(r#""ttl":1"#, r#""ttl":5"#), 1),
        ("scans", SCAN_MISSES, 1),
        ("scans", &SCAN_MISSES.replace(r#""z""#, r#""b""#), 0),
        ("register", REFUSED_CAS, 1),
        ("register", &REFUSED_CAS.replace("mismatch", "unavailable"), 0),
    ] {
        assert_output(&check(&with_history(history), &example(name), &[]), code, &[]);
    }
}

#[test]
fn witness_picture_and_report_show_the_fields_of_the_file() {
    let squall = with_history(BOTH_WIN);
    let output = check(&squall, &example("etags"), &["--picture", "p.svg", "--report", "r.json"]);
    let put = r#"put a "c" if_match="e1" etag="e3" status=200"#;
    let hint = "squall check h.jsonl --model-program \"python3 '";
    assert_output(
        &output,
        1,
        &["partition `a`", "counterexample: 2 operations", put, r#"["b","e2"]"#, hint],
    );
    let read = |name| fs::read_to_string(squall.dir().join(name)).unwrap();
    assert!(read("p.svg").contains("if_match"));
    let report: Value = serde_json::from_str(&read("r.json")).unwrap();
    assert_eq!(report["violations"].as_array().map(Vec::len), Some(1), "{report}");
    assert_eq!(report["violations"][0]["line"], 3);
}

#[test]
fn the_program_gets_the_fields_that_the_manual_names() {
    let squall = with_history(BOTH_WIN);
    let output = check(&squall, &format!("tee requests | {}", shell_model(ALLOW_STEP)), &[]);
    assert_output(&output, 0, &["VALID"]);
    let requests = fs::read_to_string(squall.dir().join("requests")).unwrap();
    let request: Value = serde_json::from_str(requests.lines().nth(2).unwrap()).unwrap();
    let (op, line) = (&request["op"], BOTH_WIN.lines().nth(1).unwrap());
    for (name, value) in serde_json::from_str::<Value>(line).unwrap().as_object().unwrap() {
        assert_eq!(&op[name], value, "{op}");
    }
    for name in op.as_object().unwrap().keys().filter(|name| name.starts_with('_')) {
        assert!(MANUAL.contains(&format!("`{name}`")), "{name}");
    }
    let members = ["_f", "_key", "_input", "_outcome", "_start", "_end"].map(|name| &op[name]);
    assert_eq!(json!(members), json!(["put", "a", "b", "ok", 200, 400]));
}

#[test]
fn a_model_sees_the_same_names_in_edn_and_values_are_not_split() {
    let squall = with_history(
        "{:process 0, :type :invoke, :f :read, :value [1 nil], :ttl 5}
{:process 0, :type :ok, :f :read, :value [1 2]}",
    );
    assert_output(
        &check(&squall, &format!("tee requests | {}", shell_model(ALLOW_STEP)), &[]),
        0,
        &[],
    );
    let requests = fs::read_to_string(squall.dir().join("requests")).unwrap();
    let request: Value = serde_json::from_str(requests.lines().nth(1).unwrap()).unwrap();
    let fields = ["f", "value", "ttl", "_key", "_input"].map(|name| &request["op"][name]);
    assert_eq!(json!(fields), json!(["read", [1, 2], 5, null, [1, null]]));
}

#[test]
fn an_error_treated_as_indeterminate_is_reported_with_the_fields_option() {
    let squall = with_history(
        r#"{"client":1,"start":1,"end":2,"op":"push","item":5}
{"client":1,"start":3,"end":4,"op":"pop","error":"empty"}"#,
    );
    let step = format!(r#"case $line in *empty*) echo '{{"states":[]}}';; *) {ALLOW_STEP};; esac"#);
    assert_output(
        &check(&squall, &shell_model(&step), &[]),
        0,
        &["`empty`", "--fields fail=ERROR"],
    );
    assert_output(
        &check(&squall, &shell_model(&step), &["--fields", "fail=empty"]),
        1,
        &["(failed)"],
    );
}

#[test]
fn a_program_that_fails_gives_an_error_and_no_verdict() {
    let squall = with_history(BOTH_WIN);
    let init = r#"the request was {"request":"init"}"#;
    let step = r#"the request was {"request":"step","op":{"client":1"#;
    let some_keys = shell_model(ALLOW_STEP)
        .replace(r#"*'"partition"'*)"#, r#"*'"e3"'*) echo '{"partition":1}';; *'"partition"'*)"#);
    for (program, expected) in [
        ("./missing".to_owned(), vec!["could not be started", "./missing", init]),
        (shell_model("echo broken >&2; exit 3"), vec!["exit status: 3", ": broken", step]),
        (shell_model("echo hello"), vec!["responded with `hello`", "not a JSON object", step]),
        (shell_model(r#"echo '{"states":0}'"#), vec!["the response to `step` must be", step]),
        (shell_model(r#"echo '{"states":[],"x":1}'"#), vec!["exactly one field", step]),
        (
            shell_model(&format!("{ALLOW_STEP}; {ALLOW_STEP}")),
            vec!["more than one line per request"],
        ),
        (shell_model(ALLOW_STEP) + "; echo bye", vec!["more than one line per request: `bye`"]),
        ("cat".to_owned(), vec!["the response to `init` must be", init]),
        ("yes".to_owned(), vec!["responded with `y`", init]),
        ("cat /dev/zero".to_owned(), vec!["a line of more than 16 MiB", init]),
        (some_keys, vec!["a key for every operation, or null for every operation"]),
    ] {
        let output = check(&squall, &program, &[]);
        assert_output(&output, 254, &expected);
        assert_eq!(output.stdout, "", "{program}");
    }
}

#[test]
fn a_program_that_hangs_is_an_error_and_is_killed_with_its_children() {
    let squall = with_history(BOTH_WIN);
    for options in [&["--model-timeout", "200ms"][..], &["--model-timeout=900ms", "--budget=700ms"]]
    {
        let output = check(&squall, "sleep 600 & sleep 600", options);
        assert_output(&output, 254, &["did not respond within", "flush"]);
        squall.wait_for("the program's end", || squall.processes().is_empty());
    }
}

#[test]
fn no_program_outlives_an_interrupted_or_killed_check() {
    for is_killed in [false, true] {
        let squall = with_history(BOTH_WIN);
        let program = shell_model("sleep 600 & touch asked; sleep 600");
        let mut child =
            squall.spawn(&["check", "h.jsonl", "--model-program", &program, "--model-timeout=5m"]);
        squall.wait_for("a step", || squall.dir().join("asked").exists());
        if is_killed {
            child.kill().unwrap();
            wait_for_output(child);
        } else {
            interrupt(&child);
            assert_output(&wait_for_output(child), 130, &["INTERRUPTED  unknown so far"]);
        }
        squall.wait_for("the program's end", || squall.processes().is_empty());
    }
}

#[test]
fn the_budget_ends_a_search_with_a_program_that_keeps_answering() {
    let line = |client| format!(r#"{{"client":{client},"start":1,"end":9,"op":"do","value":1}}"#);
    let mut lines: Vec<String> = (0..40).map(line).collect();
    lines.push(r#"{"client":0,"start":10,"end":11,"op":"never","value":1}"#.to_owned());
    let step = format!(r#"case $line in *never*) echo '{{"states":[]}}';; *) {ALLOW_STEP};; esac"#);
    let output =
        check(&with_history(&lines.join("\n")), &shell_model(&step), &["--budget", "300ms"]);
    assert_output(&output, 2, &["UNKNOWN", "reached its time budget of 300ms"]);
}

#[test]
fn batches_larger_than_the_pipes_do_not_deadlock() {
    require_python();
    let value = "v".repeat(2_000);
    let line = |n| format!(r#"{{"client":{n},"start":{n},"end":{n},"op":"do","value":"{value}"}}"#);
    let program = r#"python3 -c '
import json, sys
for line in sys.stdin:
    print(line, file=sys.stderr)
    answers = {"init": {"state": 0}, "partition": {"partition": "k" * 2000}}
    print(json.dumps(answers.get(json.loads(line)["request"], {"states": [0]})))'"#;
    let history = (1..150).map(line).collect::<Vec<_>>().join("\n");
    assert_output(
        &check(&with_history(&history), program, &[]),
        0,
        &["stderr of the model program"],
    );
}

#[test]
fn a_history_without_successes_is_vacuous_and_feeds_are_still_checked() {
    let unknown = REFUSED_CAS.replace(r#""ok""#, r#""fail""#);
    let output = check(&with_history(&unknown), &shell_model(ALLOW_STEP), &[]);
    assert_output(&output, 3, &["no operation in this history succeeded"]);
    let feed = r#"{"time":5,"type":"feed","process":"w0","f":"watch","prefix":"k"}
{"time":6,"type":"feed","process":"w0","opened":{"revision":1}}
{"time":7,"type":"feed","process":"w0","event":{"key":"k","value":1,"revision":3}}
{"time":8,"type":"feed","process":"w0","event":{"key":"k","value":17,"revision":2}}
"#;
    let output =
        check(&with_history(&format!("{REFUSED_CAS}{feed}")), &shell_model(ALLOW_STEP), &[]);
    assert_output(&output, 1, &["w0"]);
    let output =
        check(&with_history(REFUSED_CAS), &shell_model(r#"echo "{\"states\":[$((n+=1))]}""#), &[]);
    assert_output(
        &output,
        0,
        &["lets a failed operation change the state; one example is the operation on line 3"],
    );
}

#[test]
fn options_of_built_in_models_are_refused() {
    let squall = with_history(BOTH_WIN);
    for option in
        ["--model=kv", "--level=si", "--init=0", "--values=alike", "--proof=p", "--verify=p"]
    {
        assert_output(&check(&squall, "touch started", &[option]), 254, &["cannot be used with"]);
    }
    assert!(!squall.dir().join("started").exists());
}

#[test]
#[ignore = "simulates a run"]
fn a_run_is_checked_and_keeps_its_stored_verdict() {
    let squall = Squall::new();
    let args = "sim quorum --versions coordinator-local --faults none --time 2s --runs 1 --seed 7";
    assert_output(&squall.run(&args.split(' ').collect::<Vec<_>>()), 1, &[]);
    let stored =
        |run: &Path| ["verdict.json", "report.html"].map(|it| fs::read(run.join(it)).unwrap());
    let before = stored(&squall.latest());
    let refuse = shell_model(r#"echo '{"states":[]}'"#);
    let output = squall.run(&["check", "latest", "--model-program", &refuse]);
    assert_output(&output, 1, &["the history is not linearizable"]);
    assert!(stored(&squall.latest()) == before);
}

#[test]
fn partitions_are_compared_by_value() {
    let squall = with_history(CREATED_TWICE);
    // The model accepts two operations only if they are in one partition.
    let model = r#"key=1; while read -r line; do case $line in
*'"init"'*) echo '{"state":0}';;
*'"partition"'*) echo "{\"partition\":$key}"; key=1.0;;
*'"state":0'*'"value":"b"'*|*'"value":"b"'*'"state":0'*) echo '{"states":[]}';;
*) echo '{"states":[1]}';;
esac; done"#;
    assert_output(&check(&squall, model, &[]), 0, &["VALID"]);
    assert_output(&check(&squall, &model.replace("1.0", "2"), &[]), 1, &["INVALID"]);
}
