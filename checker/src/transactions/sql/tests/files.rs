//! Tests of what the checker does with incomplete or malformed histories, and with forged proofs.

use serde_json::json;

use super::{check_text, history_text, level, notation, report};
use crate::formats::{self, ReadOptions};
use crate::history::binary;
use crate::transactions::SqlLevelProof;
use crate::verdict::Verdict;

const LOST_ROW: &str = "0..1 insert k1 v1 w1\n 4..5 select k0..9 final =";

fn verdict(text: &str) -> (Verdict, String) {
    let result = check_text(text).1;
    (result.verdict, result.findings[0].message.clone())
}

#[test]
fn what_the_checker_does_not_understand_is_unknown() {
    let valid = history_text(
        &notation::parse("0..1 insert k1 v1 w1\n 2..3 update v1 v2 w2 = 1,2,1,2"),
        "ser",
    );
    assert_eq!(verdict(&valid).0, Verdict::Valid);
    for (old, new, why) in [
        (r#""f":"update""#, r#""f":"merge""#, "unknown variant `merge`"),
        (r#""f":"update""#, r#""f":"update","limit":1"#, "unknown field `limit`"),
        (r#""rows":[[1,2,[1,2]]],"#, "", "has no answer"),
        (r#""rows":[[1,2,[1,2]]],"v":2"#, r#""rows":[[1,2,[1,2]]],"v":3"#, "other statements"),
        (r#""w":2"#, r#""w":1"#, "also has `w` = 1"),
        (
            r#""f":"sql","key":"g0","process":1"#,
            r#""f":"call","key":"g0","process":1"#,
            "not an SQL",
        ),
        (r#""promises":"ser""#, r#""promises":"causal""#, ""),
    ] {
        let (verdict, message) = verdict(&valid.replace(old, new));
        let expected = if why.is_empty() { Verdict::Valid } else { Verdict::Unknown };
        assert!(verdict == expected && message.contains(why), "{new}: {message}");
    }
}

#[test]
fn a_whole_number_may_be_written_as_a_float() {
    let text =
        history_text(&notation::parse("0..1 insert k1 v7 w1\n 2..3 select k1 = 1,7,1"), "ser");
    let floats = text.replace("\"v\":7", "\"v\":7.0").replace("[1,7,[1]]", "[1.0,7.0,[1]]");
    let read =
        formats::read_interpretations(floats.as_bytes(), None, &ReadOptions::default(), None);
    let (traces, options) = (crate::check::NodeTraceAvailability::Missing, Default::default());
    let result =
        crate::files::check_interpretations(&read.unwrap().interpretations, traces, &options, None);
    assert!(floats != text && result.verdict == Verdict::Valid, "{:?}", result.findings);
}

#[test]
fn a_level_between_those_that_are_decided_is_unknown() {
    let phantom = notation::parse("0..9 select v1 = ; select v1 = 1,1,1\n 2..3 insert k1 v1 w1");
    let (verdict, message) = verdict(&history_text(&phantom, "ra"));
    assert!(verdict == Verdict::Unknown && message.contains("`statement`"), "{message}");
}

#[test]
fn a_row_with_too_many_versions_is_unknown() {
    let history = |n: u64| {
        let trail = |last: u64| (1..=last).map(|it| format!(",{it}")).collect::<String>();
        let lines = (1..=n)
            .map(|w| format!("{}..{} upsert k1 v1 w{w} = 1,1{}\n", 2 * w, 2 * w + 1, trail(w)));
        history_text(
            &notation::parse(&(lines.collect::<String>() + "900..901 count v1 = 1")),
            "ser",
        )
    };
    assert_eq!(
        (verdict(&history(127)).0, verdict(&history(128)).0),
        (Verdict::Valid, Verdict::Unknown)
    );
}

#[test]
fn a_final_read_is_never_silently_an_ordinary_one() {
    let text = history_text(&notation::parse(LOST_ROW), "ser");
    assert_eq!(verdict(&text.replace(r#""final":true,"rows""#, r#""rows""#)).0, Verdict::Invalid);
    let writes = notation::parse(&format!("{LOST_ROW}; insert k2 v1 w2"));
    assert_eq!(verdict(&history_text(&writes, "ser")).0, Verdict::Unknown);
}

#[test]
fn a_stale_final_read_at_a_replica_neither_shows_nor_excludes_a_lost_row() {
    let at = |transactions: &str, nodes: &[&str]| {
        let mut text = history_text(&notation::parse(transactions), "ser");
        for (process, node) in nodes.iter().enumerate() {
            let field = format!(r#""process":{process}"#);
            text = text.replace(&field, &format!(r#""node":"{node}",{field}"#));
        }
        verdict(&text).0
    };
    assert_eq!(at(LOST_ROW, &["n1", "n1"]), Verdict::Invalid);
    assert_eq!(at(LOST_ROW, &["n1", "n2"]), Verdict::Unknown);
    assert_eq!(at(&format!("{LOST_ROW} 1,1,1"), &["n1", "n2"]), Verdict::Valid);
    assert_eq!(at(&format!("{LOST_ROW} 1,1,7"), &["n1", "n2"]), Verdict::Invalid);
    let read_twice = format!("{LOST_ROW}\n 6..7 select k0..9 final = 1,1,1");
    assert_eq!(at(&read_twice, &["n1", "n2", "n1"]), Verdict::Valid);
}

#[test]
fn lost_answers_are_guessed_but_never_prove_a_violation() {
    let holds = |unknown: &str, last: &str| {
        let text = format!(
            "0..1 insert k1 v1 w1\n 2..3 info {unknown} = ?\n 4..5 select k0..9 final = {last}"
        );
        report(&notation::parse(&text), "ser").1.holds(level("ser"))
    };
    assert_eq!(holds("delete v1 w2", ""), Some(true));
    assert_eq!(holds("update v1 v2 w2", "1,2,1,2"), Some(true));
    assert_eq!(holds("update v1 v2 w2", "1,1,1"), Some(true));
    assert_eq!(holds("delete v2 w2", ""), None);
}

#[test]
fn the_binary_format_keeps_the_answers_of_unknown_commits() {
    let text = "0..1 insert k1 v1 w1\n 2..3 info delete k1 w2 = 1,1,1\n 4..5 select k1 final =";
    let (history, _) = report(&notation::parse(text), "ser");
    let mut bytes = Vec::new();
    binary::write_binary(&history, &mut bytes).unwrap();
    let read = formats::read(&bytes[..], &ReadOptions::default()).unwrap().history;
    assert!(read.value(read.operations[1].observed().unwrap()).contains("[[1,1,[1]]]"));
}

#[test]
fn an_edn_export_needs_no_options() {
    let edn = r#"
{:type :invoke, :process 0, :f :sql, :value [:g0 [{"f" "count", "where" ["k" 1 1]}]]}
{:type :ok, :process 0, :f :sql, :value [:g0 [{"f" "count", "n" 0, "where" ["k" 1 1]}]]}"#;
    let file = formats::read_interpretations(edn.as_bytes(), None, &ReadOptions::default(), None);
    let interpretations = file.expect("the export is valid EDN").interpretations;
    assert_eq!(interpretations.main.history.keys.iter().collect::<Vec<_>>(), ["g0"]);
    assert!(interpretations.main.history.has_sql_transactions());
    assert!(interpretations.others.is_empty());
}

#[test]
fn forged_proofs_are_rejected() {
    let verify = |text: &str, claim| {
        let proof: SqlLevelProof =
            serde_json::from_value(json!({"level": "ser", "claim": claim})).unwrap();
        proof.verify(&report(&notation::parse(text), "ser").0).ok().map(|it| it.unwrap().1)
    };
    let valid = "0..1 insert k1 v1 w1\n 2..3 delete k1 w2 = 1,1,1\n 4..5 select k1 final =";
    let violated = |reductions| json!({"violated": {"group": "g0", "reductions": reductions}});
    assert_eq!(verify(valid, json!({"holds": [[[0, 1, 2], null]]})), Some(true));
    assert_eq!(verify(LOST_ROW, violated(json!([]))), Some(false));
    for order in [json!([0, 2, 1]), json!([0, 1]), json!([0, 1, 1, 2]), json!([0, 1, 2, 9])] {
        assert_eq!(verify(valid, json!({"holds": [[order, null]]})), None, "{order}");
    }
    assert_eq!(verify(valid, json!({"holds": []})), None);
    assert_eq!(verify(LOST_ROW, json!({"holds": [[[1, 0], null]]})), None);
    // Without the delete, the row would look lost.
    assert_eq!(verify(valid, violated(json!([{"transactions": [1, 2]}]))), None);
}
