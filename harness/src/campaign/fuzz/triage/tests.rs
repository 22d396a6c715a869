//! Tests what a triage file covers, and how it changes the result of a campaign.

use squall_checker::verdict::Verdict;

use super::super::report::{render_junit, render_markdown, render_text};
use super::super::sample::{SAMPLE_FAILURE, sample_run, write_sample_shard};
use super::super::{CampaignResult, CampaignShard, RunRecord, page, read_shards};
use super::*;

const STALE: &str = "stale read; needs no fault";
const LOST: &str = "lost write; needs a crash or no fault";

fn accept(symptom: &str, since: &str) -> String {
    format!("[[accept]]\nfailure = 'store: linearizability [{symptom}]'\nnote = 'T-1'\n{since}\n")
}

fn run(symptoms: &[&str]) -> RunRecord {
    sample_run(0, "store (1)", symptoms)
}

/// Evaluates a campaign that began on 1970-01-11.
fn night(triage: &str, first: RunRecord, known: Option<&[KnownFailure]>) -> CampaignResult {
    let dir = tempfile::tempdir().unwrap();
    let (path, out) = (dir.path().join("triage.toml"), dir.path().join("night"));
    std::fs::write(&path, triage).unwrap();
    write_sample_shard(
        &out,
        10,
        CampaignShard::ALL,
        &[first, sample_run(1, "store (1)", &[])],
        known,
    );
    let mut records = read_shards(&[out]).unwrap();
    records.apply_triage(TriageFile::read(&path).unwrap());
    CampaignResult::from_campaign(&records)
}

#[test]
fn an_acceptance_covers_only_the_symptoms_that_it_lists() {
    for (listed, symptoms, is_covered) in [
        (STALE, &[STALE][..], true),
        (STALE, &[STALE, LOST], false),
        (STALE, &["lost write or stale read; needs no fault"], false),
        ("lost write or stale read", &[STALE, LOST], true),
        ("lost write; needs a crash", &[LOST], true),
        ("lost write; needs a crash", &["lost write; needs a pause or no fault"], false),
        ("lost write; needs a crash", &["lost write; needs no fault"], false),
    ] {
        let expected = if is_covered { Verdict::Valid } else { Verdict::Invalid };
        let result = night(&accept(listed, ""), run(symptoms), None);
        assert_eq!(
            (result.effective_verdict(), result.verdict),
            (expected, Verdict::Invalid),
            "{symptoms:?}"
        );
    }
    let bare = "[[accept]]\nfailure = 'store: linearizability'\nnote = ''";
    assert_eq!(night(bare, run(&[STALE]), None).effective_verdict(), Verdict::Invalid);
    let crash =
        RunRecord { other_violations: vec!["store: crash: SIGSEGV".into()], ..run(&[STALE]) };
    assert_eq!(night(&accept(STALE, ""), crash, None).groups[0].name, "store: crash: SIGSEGV");
}

#[test]
fn no_report_calls_a_store_with_an_accepted_failure_valid() {
    let open =
        [KnownFailure { name: format!("{SAMPLE_FAILURE} [{STALE}]"), ..KnownFailure::default() }];
    for symptoms in [&[STALE][..], &[]] {
        let result = night(&accept(STALE, ""), run(symptoms), Some(&open));
        assert!(result.effective_verdict() == Verdict::Valid && result.verdict != Verdict::Valid);
        let html = page::render_html(&result, Path::new(""));
        for text in [render_text(&result), render_markdown(&result), html] {
            let is_valid =
                text.contains("VALID") || text.contains(": valid") || text.contains("✓ ");
            assert!(text.contains("T-1") && !is_valid, "{text}");
        }
        let junit = render_junit(&result).unwrap();
        assert!(junit.contains("<skipped") && !junit.contains("<failure"), "{junit}");
    }
    let junit = render_junit(&night(&accept(STALE, ""), run(&[STALE, LOST]), None)).unwrap();
    assert!(junit.contains("name=\"new: store: linearizability"), "{junit}");
}

#[test]
fn a_failure_that_comes_back_after_its_fix_must_be_accepted_again() {
    let name = format!("{SAMPLE_FAILURE} [{STALE}]");
    let fixed = KnownFailure { name, hits: 5, runs: 5, clean: 9, ..KnownFailure::default() };
    let returned = KnownFailure { clean: 0, came_back_s: Some(5 * 86_400), ..fixed.clone() };
    for (known, since, expected) in [
        (&fixed, "", Verdict::Invalid),
        (&fixed, "since = 1970-01-02", Verdict::Invalid),
        (&returned, "since = 1970-01-02", Verdict::Invalid),
        (&returned, "since = '1970-01-07T00:00:00Z'", Verdict::Valid),
    ] {
        let result = night(&accept(STALE, since), run(&[STALE]), Some(std::slice::from_ref(known)));
        assert_eq!(result.effective_verdict(), expected, "{since}");
    }
}

#[test]
fn failures_that_are_the_same_have_one_name_and_one_acceptance() {
    let [stale, lost] = [STALE, "lost write"].map(|it| format!("store: linearizability [{it}]"));
    let same = |one: &str, other: &str| codec::to_toml(&TriageFile::joining(one, other));
    for entries in
        [same(&lost, &stale), same(&stale, &lost), same(&lost, &stale) + &same(&stale, &lost)]
    {
        let result = night(&(accept(STALE, "") + &entries), run(&[STALE, LOST]), None);
        assert_eq!(
            (result.groups.len(), result.effective_verdict()),
            (1, Verdict::Valid),
            "{entries}"
        );
    }
}

#[test]
fn the_command_keeps_comments_and_refuses_what_names_no_failure() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("triage.toml");
    std::fs::write(&path, "# ours").unwrap();
    let name = format!("new: {SAMPLE_FAILURE} [{STALE}]");
    TriageFile::accepting(&name, "a \"b\"").append_to(&path).unwrap();
    for wrong in ["stale", "store: linearizability [stale reed]", "store: rule [stale read"] {
        assert!(TriageFile::accepting(wrong, "x").append_to(&path).is_err(), "{wrong}");
    }
    assert!(std::fs::read_to_string(&path).unwrap().starts_with("# ours\n[[accept]]"));
    assert_eq!(
        TriageFile::read(&path).unwrap().accept[0].failure,
        format!("store: linearizability [{STALE}]")
    );
}

#[test]
fn failures_that_are_the_same_are_fixed_together_and_come_back_together() {
    let [stale, lost] = [STALE, "lost write"].map(|it| format!("{SAMPLE_FAILURE} [{it}]"));
    let file = accept(STALE, "") + &codec::to_toml(&TriageFile::joining(&lost, &stale));
    let known = [
        KnownFailure { name: lost, ..KnownFailure::default() },
        KnownFailure { name: stale, hits: 5, runs: 5, clean: 9, ..KnownFailure::default() },
    ];
    assert_eq!(night(&file, run(&[]), Some(&known)).verdict, Verdict::Valid);
    for symptom in [STALE, LOST] {
        let result = night(&file, run(&[symptom]), Some(&known));
        assert_eq!(result.effective_verdict(), Verdict::Invalid, "{symptom}");
    }
}

#[test]
fn a_malformed_file_is_refused_in_one_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("triage.toml");
    for (text, expected) in [
        ("\n[[acept]]".to_owned(), "line 2: unknown field `acept`"),
        (accept(STALE, "since = 2962-12-29"), "line 4: the date is in the future"),
    ] {
        std::fs::write(&path, text).unwrap();
        let message = TriageFile::read(&path).unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn the_example_of_the_manual_is_a_triage_file() {
    let page = include_str!("../../../../../docs/nightly.md");
    let example = page.split("```").find_map(|it| it.strip_prefix("toml\n")).unwrap();
    assert_eq!(toml::from_str::<TriageFile>(example).unwrap().validate(), Ok(()));
}
