//! Compares with brute force the check of sets whose updates say whether they changed anything.

use std::collections::BTreeSet;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use squall_checker::check::{CheckOptions, CheckResult, NodeTraceAvailability};
use squall_checker::files::check_interpretations;
use squall_checker::formats::{ReadOptions, read_interpretations};
use squall_checker::history::History;
use squall_checker::linearizability::{ObjectProof, Options, ProofConclusion, verify_proof};
use squall_checker::model::ModelChoice;
use squall_checker::verdict::Verdict;

#[derive(Debug, Clone)]
struct SetCall {
    f: &'static str,
    element: u8,
    flag: bool,
    elements: BTreeSet<u8>,
    start: u32,
    /// `None` if the outcome is unknown.
    end: Option<u32>,
}

impl SetCall {
    /// Applies the call to `set`, and returns the call with its true result.
    fn perform(&self, set: &mut BTreeSet<u8>) -> SetCall {
        let mut done = self.clone();
        match self.f {
            "add" => done.flag = set.insert(self.element),
            "remove" => done.flag = set.remove(&self.element),
            "contains" => done.flag = set.contains(&self.element),
            _ => done.elements.clone_from(set),
        }
        done
    }

    fn to_row(&self, client: usize, words: [&str; 2]) -> String {
        let (element, result) = match self.f {
            "read" => (String::new(), format!("{:?}", Vec::from_iter(&self.elements))),
            _ => (self.element.to_string(), words[usize::from(self.flag)].to_owned()),
        };
        let ending = match self.end {
            Some(end) => format!("{end};ok;{result}"),
            None => ";timeout;".to_owned(),
        };
        format!("{client};{};{element};{};{ending}\n", self.f, self.start)
    }
}

fn is_linearizable(calls: &[SetCall], set: &BTreeSet<u8>) -> bool {
    let Some(first_end) = calls.iter().filter_map(|it| it.end).min() else { return true };
    (0..calls.len()).filter(|index| calls[*index].start <= first_end).any(|index| {
        let (mut rest, mut set) = (calls.to_vec(), set.clone());
        let call = rest.remove(index);
        let done = call.perform(&mut set);
        let fits = call.end.is_none() || (done.flag, done.elements) == (call.flag, call.elements);
        fits && is_linearizable(&rest, &set)
    })
}

/// Returns the calls of a correct set, in half of the cases with one flag inverted.
fn random_calls(rng: &mut ChaCha8Rng) -> Vec<SetCall> {
    let mut set = BTreeSet::new();
    let mut calls = Vec::from_iter((1..rng.random_range(4..10)).map(|step| {
        let f = ["add", "add", "remove", "contains", "read"][rng.random_range(0..5)];
        let moment = 10 * step + 30;
        let call = SetCall {
            f: if step == 1 { "add" } else { f },
            element: rng.random_range(2..4),
            flag: false,
            elements: BTreeSet::new(),
            start: moment - rng.random_range(0..20),
            end: (step == 1 || rng.random_ratio(7, 8)).then(|| moment + rng.random_range(1..20)),
        };
        call.perform(&mut set)
    }));
    let wrong = rng.random_range(1..2 * calls.len());
    if let Some(call) = calls.get_mut(wrong).filter(|it| it.f != "read") {
        call.flag = !call.flag;
    }
    calls
}

fn check(text: &[u8], fields: &str) -> (CheckResult, History) {
    let fields = fields.parse::<squall_checker::formats::FieldMapping>().expect("a mapping");
    let fields = fields.for_model(ModelChoice::Set);
    let options = ReadOptions { fields, ..ReadOptions::default() };
    let file = read_interpretations(text, None, &options, None).expect("a history").interpretations;
    let options = CheckOptions { model: Some(ModelChoice::Set), ..CheckOptions::default() };
    (
        check_interpretations(&file, NodeTraceAvailability::Missing, &options, None),
        file.main.history,
    )
}

#[test]
fn the_results_of_updates_are_checked_as_brute_force_checks_them() {
    let mut n_revealed = 0;
    for seed in 0..400 {
        let calls = random_calls(&mut ChaCha8Rng::seed_from_u64(seed));
        let words = [["false", "true"], ["0", "1"]][seed as usize % 2];
        let rows = String::from_iter(calls.iter().enumerate().map(|it| it.1.to_row(it.0, words)));
        let text = format!("client;op;value;start;end;status;result\n{rows}");
        let is_valid = is_linearizable(&calls, &BTreeSet::new());

        let (unaided, _) = check(text.as_bytes(), "");
        let wrong = if is_valid { Verdict::Invalid } else { Verdict::Valid };
        assert_ne!(unaided.verdict, wrong, "{text}");
        // With acknowledgements alone, nothing is observed.
        let has_query =
            calls.iter().any(|it| it.end.is_some() && matches!(it.f, "read" | "contains"));
        let is_doubted = has_query && unaided.verdict == Verdict::Unknown;
        assert!(!(is_valid && is_doubted), "{text}");
        n_revealed += usize::from(is_doubted);

        let (result, history) = check(text.as_bytes(), "applied=result");
        assert_eq!(result.verdict == Verdict::Invalid, !is_valid, "{text}");
        let objects = &result.examination.objects;
        let proofs =
            ObjectProof::from_results(&history, ModelChoice::Set, objects, &Options::default());
        let conclusion = verify_proof(&history, ModelChoice::Set, &proofs).expect(&text);
        assert_eq!(conclusion == ProofConclusion::Valid, is_valid, "{text}");
        assert!(!matches!(conclusion, ProofConclusion::Open(_)), "{text}");
        if let Some(witness) = result.witness {
            assert_eq!(check(&witness.history_lines(), "").0.verdict, Verdict::Invalid, "{text}");
        }
    }
    assert!(n_revealed > 20, "the results decide only {n_revealed} histories");
}

#[test]
fn a_set_in_one_cell_gets_the_verdict_of_a_list() {
    let mut n_joined = 0;
    for seed in 0..400 {
        let calls = random_calls(&mut ChaCha8Rng::seed_from_u64(seed));
        let is_added = |element| calls.iter().any(|it| it.f == "add" && it.element == element);
        if !(calls.iter().any(|it| it.elements.len() == 2 && it.end.is_some())
            && is_added(2)
            && is_added(3))
        {
            continue;
        }
        n_joined += 1;
        let rows = calls.iter().enumerate().map(|it| it.1.to_row(it.0, ["false", "true"]));
        let lists = format!("client;op;value;start;end;status;result\n{}", String::from_iter(rows));
        let expected = check(lists.as_bytes(), "applied=result").0.verdict;
        for separator in ["|", " "] {
            let joined = lists.replace(['[', ']'], "").replace(", ", separator);
            assert_eq!(check(joined.as_bytes(), "applied=result").0.verdict, expected, "{joined}");
        }
    }
    assert!(n_joined > 20, "{n_joined}");
}
