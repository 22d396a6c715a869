//! Tests generated stores from their first cluster file to the verdict: with `read` and `write`
//! alone, and with all proposals pasted.

use std::collections::BTreeMap;

use rand::SeedableRng;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use squall_checker::check::{NodeTraceAvailability, check_history};
use squall_checker::formats::{self, ReadOptions};
use squall_checker::verdict::Verdict;
use squall_workloads::{ClientOperation, ClientOutcome, ObservedValue};

use super::super::requests::ResponseRules;
use super::tests::{exchange, infer, parse_response};

const REFUSALS: &str = "not leader|not the leader, try 10.0.0.1:1|abandoned after 1 try: not leader|\
    read only|busy|leader not found|NOT OK";

const DOUBTS: &str = "commit timed out|leadership lost|abandoned after 1 try: no quorum|\
    not leader any more|context canceled|replica not found|none of the peers replied|\
    stored on 1 of 3 nodes|maybe OK|conflict";

/// The responses of a store, each a status and a text.
#[derive(Debug)]
struct GeneratedStore {
    table: &'static str,
    acknowledgement: String,
    /// Has `#` in place of the value.
    value: String,
    absence: String,
    /// A follower's response to any request.
    refusal: String,
    /// The response under faults, after which a write may or may not have taken effect.
    doubt: String,
}

impl GeneratedStore {
    fn from_seed(seed: u64) -> GeneratedStore {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut pick =
            |all: &'static str| *Vec::from_iter(all.split('|')).choose(&mut rng).unwrap();
        let table = pick("http|http|tcp|command|grpc");
        let is_json = pick("json|text") == "json" || table == "grpc";
        let (good, missing, bad) = match table {
            "http" if is_json => ("200", "200|400|404|500", "200|202|400|404|409|499|500|503"),
            // An error in plain text with a good status would be a wrong value.
            "http" => ("200", "400|404|500", "303|400|404|409|412|499|500|502|503|504"),
            "grpc" => ("0", "0|2|5", "0|2|5|9|14"),
            "tcp" => ("0", "0", "0"),
            _ => ("0", "0|1|2", "0|1|2"),
        };
        let mut respond = |statuses, fields, texts| {
            let (status, field, text) = (pick(statuses), pick(fields), pick(texts));
            if is_json {
                format!("{status} {}", json!({ field: text }))
            } else {
                format!("{status} {text}")
            }
        };
        GeneratedStore {
            table,
            acknowledgement: respond(good, "status|message", "OK|stored|committed at index 17"),
            value: respond(good, "value|data", "#"),
            absence: respond(missing, "error|message", "not found|key not found|none|(nil)"),
            refusal: respond(bad, "error|message", REFUSALS),
            doubt: respond(bad, "error|message", DOUBTS),
        }
    }

    /// Returns the rules of the first run, or `None` if it stops.
    fn infer(&self) -> Option<ResponseRules> {
        let value = self.value.replace('#', "424242");
        let leader = [&*self.acknowledgement, &value, &value, &self.absence];
        infer(self.table, "", &[leader, [&*self.refusal; 4]])
    }

    /// Returns the verdicts of the correct store, of a twin that serves a stale value, and of one that
    /// loses its key.
    fn verdicts(&self, rules: &ResponseRules) -> [Verdict; 3] {
        let last_reads =
            [self.value.replace('#', "15"), self.value.replace('#', "14"), self.absence.clone()];
        last_reads.map(|it| verdict_of(&self.record(rules, it)))
    }

    /// Pastes proposals until there are none. Returns `None` if the exchange still fails.
    fn configure(&self) -> Option<ResponseRules> {
        let value = self.value.replace('#', "424242");
        let nodes = [[&*self.acknowledgement, &value, &value, &self.absence], [&*self.refusal; 4]];
        let mut lines = BTreeMap::new();
        for _ in 0..4 {
            let (rules, problem, message) =
                exchange(self.table, &String::from_iter(lines.values().cloned()), &nodes);
            let Some((_, proposed)) = message.rsplit_once("]`:\n") else {
                return problem.is_none().then_some(rules);
            };
            for (field, value) in proposed.lines().filter_map(|it| it.split_once(" = ")) {
                lines.insert(field.to_owned(), format!("{field} = {value}\n"));
            }
        }
        None
    }

    /// Returns the value to write, or `None` for a read, and the response, for each step of a correct run.
    fn script(&self) -> Vec<(Option<i64>, String)> {
        let read = |value: &str| (None, self.value.replace('#', value));
        vec![
            (None, self.absence.clone()),
            (Some(11), self.acknowledgement.clone()),
            (None, self.doubt.clone()),
            (None, self.refusal.clone()),
            (Some(12), self.refusal.clone()),
            (Some(13), self.doubt.clone()),
            read("11"),
            (Some(14), self.doubt.clone()),
            read("14"),
            (Some(15), self.acknowledgement.clone()),
        ]
    }

    /// Returns the history of the script, and of a last read with this response.
    fn record(&self, rules: &ResponseRules, last_read: String) -> Vec<Value> {
        let mut events = Vec::new();
        for (process, (written, response)) in
            self.script().into_iter().chain([(None, last_read)]).enumerate()
        {
            let (f, operation) = match written {
                Some(value) => ("write", ClientOperation::write("k", value)),
                None => ("read", ClientOperation::read("k")),
            };
            let response = parse_response(self.table, &response);
            let outcome = rules.classify(&operation, &response);
            let time = process * 10;
            events.push(json!({ "process": process, "type": "invoke", "f": f, "value": written, "time": time }));
            if rules.assess(f, &response, &outcome).declarations.is_some() {
                let guess = json!({ "operation": [process, time], "form": 0 });
                events.push(json!({ "process": "harness", "type": "info", "f": "guess", "value": guess, "time": time + 1 }));
            }
            let (kind, value) = match outcome {
                ClientOutcome::Ok(ObservedValue::Nothing) => ("ok", written),
                ClientOutcome::Ok(ObservedValue::Number(value)) => ("ok", Some(value)),
                ClientOutcome::Ok(_) => ("ok", Some(-1)),
                ClientOutcome::Failed(_) => ("fail", written),
                ClientOutcome::Unknown(_) => ("info", written),
            };
            events.push(json!({ "process": process, "type": kind, "f": f, "value": value, "time": time + 2 }));
        }
        events
    }
}

fn verdict_of(events: &[Value]) -> Verdict {
    let file = String::from_iter(events.iter().map(|it| format!("{it}\n")));
    let history = formats::read(file.as_bytes(), &ReadOptions::default()).unwrap().history;
    check_history(&history, NodeTraceAvailability::Missing).verdict
}

fn check_stores(n_stores: u64) {
    use Verdict::{Invalid, Valid};
    let mut wrong = Vec::new();
    let mut n_saved = 0;
    let mut undecided = Vec::new();
    for store in (0..n_stores).map(GeneratedStore::from_seed) {
        let Some(rules) = store.configure() else {
            wrong.push(format!("no verdict: {store:?}"));
            continue;
        };
        let pasted = store.verdicts(&rules);
        if !matches!(pasted, [correct, Invalid, Invalid] if correct != Invalid) {
            wrong.push(format!("wrong with the proposals: {store:?}"));
        }
        match store.infer().map(|rules| store.verdicts(&rules)) {
            Some([Invalid, ..] | [_, Valid, _] | [.., Valid]) => {
                wrong.push(format!("wrong at the first run: {store:?}"));
            }
            // Under faults, a correct store may give a response that misleads a default, such as 409
            // for a write that takes effect. No exchange can see that, so both runs are unknown.
            Some([correct, Invalid, Invalid]) if correct == Valid || correct == pasted[0] => {}
            verdicts => undecided.push(format!("{verdicts:?}: {store:?}")),
        }
        let mut correct = store.record(&rules, store.value.replace('#', "15"));
        correct.retain(|it| it["f"] != "guess");
        n_saved += u64::from(verdict_of(&correct) == Invalid);
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(n_saved > n_stores / 10, "guesses matter for only {n_saved} stores");
    let n_undecided = undecided.len() as u64;
    assert!(20 * n_undecided <= n_stores, "{n_undecided} undecided:\n{}", undecided.join("\n"));
}

#[test]
fn no_correct_store_is_accused_and_every_broken_twin_is() {
    check_stores(60);
}

#[test]
#[ignore = "slow: compiles the rules of 1,000 stores"]
fn a_thousand_stores_and_their_twins_get_no_wrong_verdict() {
    check_stores(1_000);
}
