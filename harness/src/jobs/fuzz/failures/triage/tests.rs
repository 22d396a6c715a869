//! Tests what a triage file covers, and how it changes the result of a campaign.

use squall_checker::verdict::Verdict;

use super::super::known::KnownFailure;
use super::*;
use crate::jobs::fuzz::report::{render_junit, render_markdown, render_text};
use crate::jobs::fuzz::sample::{SAMPLE_FAILURE, sample_run, write_sample_shard};
use crate::jobs::fuzz::{CampaignResult, CampaignShard, RunRecord, page, read_shards};
use crate::jobs::trends::{CampaignArchive, FailureTrends};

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
    let (mut records, triage) = (read_shards(&[out]).unwrap(), TriageFile::read(&path).unwrap());
    records.apply_triage(&triage);
    let result = CampaignResult::from_campaign(&records);
    // `squall report` must agree, unless only the corpus knows of a fix.
    let archive = CampaignArchive::load_triaged(dir.path(), &triage).unwrap().unwrap();
    let trends = FailureTrends::from_triaged(&archive.campaigns, &triage).failures;
    if result.groups.iter().all(|it| it.came_back_s.is_none()) {
        let mut own = Vec::from_iter(result.groups.iter().map(|it| &it.accepted));
        let mut reported = Vec::from_iter(trends.iter().map(|it| &it.accepted));
        own.sort();
        reported.sort();
        assert_eq!(own, reported);
    }
    result
}

/// Returns a line of a corpus from release 0.2.1.
fn old_line(name: &str) -> KnownFailure {
    let line = serde_json::json!({"name": name, "hits": 0, "runs": 0, "clean": 0}).to_string();
    crate::stored::campaign_records::parse_known_failure(line.as_bytes()).unwrap()
}

fn same(one: &str, other: &str) -> String {
    codec::to_toml(
        &TriageFile::deciding(&[one.into()], TriageDecision::SameAs(other), &[]).unwrap(),
    )
}

fn accepting(note: &str) -> TriageDecision<'_> {
    TriageDecision::Accept { note, all_settings: false }
}

fn accept_all(names: &[&str]) -> String {
    String::from_iter(names.iter().map(|it| format!("[[accept]]\nfailure = '{it}'\nnote = ''\n")))
}

#[test]
fn an_acceptance_covers_only_the_symptoms_that_it_lists() {
    for (listed, symptoms, is_covered) in [
        (STALE, &[STALE][..], true),
        (STALE, &[STALE, LOST], false),
        (STALE, &["lost write or stale read; needs no fault"], true),
        ("lost write", &["lost write or stale read; needs no fault"], true),
        ("stale read", &[LOST], false),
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
}

#[test]
fn a_run_is_accepted_only_if_all_its_violations_are() {
    let names = [
        "store: isolation: phantom",
        "store: isolation: lost row",
        "store: log: corrupt",
        "store: readiness",
    ];
    for missing in names.into_iter().chain([""]) {
        let entries = accept_all(&Vec::from_iter(names.into_iter().filter(|it| *it != missing)));
        let result = night(&entries, run(&[STALE]).with_violations(&names), None);
        let open = result.groups.iter().filter(|it| it.accepted.is_none());
        assert_eq!(String::from_iter(open.map(|it| it.key.to_string())), missing);
        assert!(result.unused_triage_entries.is_empty(), "{missing}");
    }
    let text = render_text(&night("", run(&[STALE]).with_violations(&names), None));
    let command = text.split_once("to accept them all").unwrap().1.split('`').nth(1).unwrap();
    assert!(names.iter().all(|name| command.contains(name)), "{text}");
}

#[test]
fn the_command_for_a_crash_accepts_its_consequences_and_no_other_violation() {
    let names = ["store: crash: exit status 3", "store: readiness", "store: isolation: phantom"];
    let result = night("", run(&[STALE]).with_violations(&names), None);
    let mut failures = Vec::from_iter(result.groups.iter().map(|it| it.key.to_string()));
    failures.sort();
    assert_eq!(failures, [names[0], names[2]]);
    let text = render_text(&result);
    let command =
        text.lines().find(|it| it.contains("to accept it:") && it.contains("crash")).unwrap();
    assert!(!command.contains("readiness") && !command.contains("phantom"), "{text}");
    let accepted = accept_all(&names[..1]);
    let with_crash = night(&accepted, run(&[STALE]).with_violations(&names[..2]), None);
    assert_eq!(with_crash.effective_verdict(), Verdict::Valid);
    let hang = night(&accepted, run(&[STALE]).with_violations(&names[1..2]), None);
    assert_eq!(hang.effective_verdict(), Verdict::Invalid);
    let other =
        text.lines().find(|it| it.contains("to accept it:") && it.contains("phantom")).unwrap();
    assert!(!other.contains("readiness"), "{text}");
}

/// Evaluates a campaign that had a stale read under each of `settings`.
fn night_with_settings(triage: &TriageFile, settings: &[&str]) -> CampaignResult {
    let run = |(number, settings): (u64, &&str)| {
        let mut run = sample_run(number, "store (1)", &[STALE]);
        run.settings = (*settings).into();
        let violation = &mut run.violations[0];
        violation.key = violation.key.with_settings(settings);
        violation.failure = Some(violation.key.clone());
        run
    };
    let out = tempfile::tempdir().unwrap();
    let runs = Vec::from_iter((0..).zip(settings).map(run));
    write_sample_shard(&out.path().join("night"), 10, CampaignShard::ALL, &runs, None);
    let mut records = read_shards(&[out.path().join("night")]).unwrap();
    records.apply_triage(&toml::from_str(&codec::to_toml(triage)).unwrap());
    CampaignResult::from_campaign(&records)
}

#[test]
fn a_failure_counts_once_and_is_accepted_for_the_settings_under_which_it_was_seen() {
    let first = night_with_settings(&TriageFile::default(), &["reads=a", "reads=b"]);
    let [failure] = &first.groups[..] else { panic!("{:?}", first.groups) };
    assert_eq!((failure.hits, failure.seen_with.len()), (2, 2));
    let seen = Vec::from_iter(failure.keys_to_accept().into_iter().cloned());
    let printed = Vec::from_iter(seen.iter().map(ToString::to_string));
    for typed in [
        printed,
        vec![failure.key.id().to_string()],
        vec![failure.key.without_settings().to_string()],
    ] {
        let accept = |all_settings, seen| {
            let decision = TriageDecision::Accept { note: "T-1", all_settings };
            TriageFile::deciding(&typed, decision, seen).unwrap()
        };
        let same = night_with_settings(&accept(false, &seen), &["reads=b", "reads=a"]);
        assert_eq!(same.effective_verdict(), Verdict::Valid, "{typed:?}");

        let wider = night_with_settings(&accept(false, &seen), &["reads=a", "reads=c"]);
        assert_eq!((wider.effective_verdict(), wider.groups.len()), (Verdict::Invalid, 1));
        let open = wider.groups[0].keys_to_accept();
        assert_eq!(Vec::from_iter(open.iter().map(|it| &it.settings)), ["reads=c"]);
        assert!(wider.groups[0].command.contains("--seed=1"), "the example is not accepted");

        for seen in [&seen[..], &[]] {
            let all = night_with_settings(&accept(true, seen), &["reads=a", "reads=c"]);
            assert_eq!(all.effective_verdict(), Verdict::Valid, "{typed:?}");
            assert!(all.unused_triage_entries.is_empty());
        }
    }
}

#[test]
fn failures_are_the_same_only_under_the_same_settings() {
    let seen = ["db with a=1: readiness", "db with a=2: readiness", "db with a=2: recovery"]
        .map(FailureKey::from);
    let decision = TriageDecision::SameAs("db: recovery");
    let file = TriageFile::deciding(&["db: readiness".into()], decision, &seen).unwrap();
    assert_eq!(file.root(&seen[0]).to_string(), "db with a=1: recovery");
    assert_eq!(file.root(&seen[1]), &seen[2]);
}

#[test]
fn an_id_in_an_entry_covers_what_the_name_covers() {
    for (symptom, is_covered) in
        [(STALE, true), (LOST, false), ("stale read; needs a crash", false)]
    {
        let id = FailureKey::from(&*format!("store: linearizability [{symptom}]")).id();
        let result = night(&accept_all(&[&id.to_string()]), run(&[STALE]), None);
        assert_eq!(result.groups[0].accepted.is_some(), is_covered, "{symptom}");
    }
}

#[test]
fn an_old_entry_without_a_kind_covers_only_what_its_name_or_the_corpus_shows() {
    let old = "store: isolation: serializability (ser) is violated: phantom [needs no fault]";
    let (short, corpus) = ("store: isolation [needs no fault]", [old_line(old)]);
    // A later release has recorded the new bug, and the old one did not apply the entry to write skew.
    let later = [
        KnownFailure::new(&"store: isolation: lost row".into(), ""),
        old_line("store: isolation: serializability (ser) is violated: write skew (G#-item)"),
    ];
    for (entry, known, kind, is_covered) in [
        (old, &[][..], "phantom", true),
        (old, &[], "lost row", false),
        (short, &corpus, "phantom", true),
        (short, &corpus, "lost row", false),
        (short, &[], "phantom", false),
        (short, &later, "lost row", false),
        (short, &later, "write skew", false),
    ] {
        let name = format!("store: isolation: {kind} [needs no fault]");
        let result =
            night(&accept_all(&[entry]), run(&[STALE]).with_violations(&[&name]), Some(known));
        assert_eq!(result.groups[0].accepted.is_some(), is_covered, "{entry}, {kind}");
        let text = render_text(&result);
        let is_explained =
            text.contains("does not apply") && text.contains(&format!("triage '{name}'"));
        assert_eq!(is_explained, !is_covered, "{text}");
    }
}

#[test]
fn entries_that_apply_to_nothing_are_reported() {
    let entries = accept(STALE, "")
        + &accept_all(&["store: crash: SIGSEGV"])
        + &same("a: readiness", "a: recovery");
    assert_eq!(
        night(&entries, run(&[STALE]), None).unused_triage_entries,
        ["a: readiness", "store: crash: SIGSEGV"]
    );
}

#[test]
fn no_report_calls_a_store_with_an_accepted_failure_valid() {
    let open = [old_line(&format!("{SAMPLE_FAILURE} [{STALE}]"))];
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
    let fixed = KnownFailure { hits: 5, runs: 5, clean: 9, ..old_line(&name) };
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
    TriageFile::deciding(&[name], accepting("a \"b\""), &[]).unwrap().append_to(&path).unwrap();
    for wrong in [
        "stale",
        "store: linearizability [stale reed]",
        "store: rule [stale read",
        "store: linearizabilty",
        "store: crash: …",
        "store with cache: readiness",
        "store.toml: readiness",
    ] {
        assert!(TriageFile::deciding(&[wrong.into()], accepting("x"), &[]).is_err(), "{wrong}");
    }
    assert!(std::fs::read_to_string(&path).unwrap().starts_with("# ours\n[[accept]]"));
    assert_eq!(
        TriageFile::read(&path).unwrap().accept[0].failure.text,
        format!("store: linearizability [{STALE}]")
    );
}

#[test]
fn failures_that_are_the_same_are_fixed_together_and_come_back_together() {
    let [stale, lost] = [STALE, "lost write"].map(|it| format!("{SAMPLE_FAILURE} [{it}]"));
    let file = accept(STALE, "") + &same(&lost, &stale);
    let known = [old_line(&lost), KnownFailure { hits: 5, runs: 5, clean: 9, ..old_line(&stale) }];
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
        ("squall_triage = 2\n[[ignore]]".to_owned(), "`squall_triage` is 2, but"),
        (accept(STALE, "since = 2962-12-29"), "line 4: the date is in the future"),
    ] {
        std::fs::write(&path, text).unwrap();
        let message = TriageFile::read(&path).unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
    }
}

const NIL: &str = "panic: runtime error: invalid memory address or nil pointer dereference";

/// Returns the key of a crash with a place, which release 0.2.2 called `earlier_kind`.
fn crash(kind: &str, earlier_kind: &str, earlier_keys: &[&str]) -> FailureKey {
    let naming = squall_checker::check::CrashNaming {
        earlier_kind: Some(earlier_kind.to_owned()),
        has_place: true,
        earlier_keys: earlier_keys.iter().map(|it| (*it).to_owned()).collect(),
    };
    let crash = crate::results::failure_key::CrashAlias(Some(naming));
    FailureKey { crash, ..format!("store: crash: {kind}").as_str().into() }
}

fn night_with_crash(entry: &str, key: &FailureKey, known: &[KnownFailure]) -> CampaignResult {
    let mut record = run(&[STALE]).with_violations(&[key.to_string()]);
    record.violations[0].key = key.clone();
    record.violations[0].failure = Some(key.clone());
    night(&accept_all(&[&format!("store: crash: {entry}")]), record, Some(known))
}

#[test]
fn an_entry_without_a_place_covers_only_the_place_in_the_corpus() {
    let [metrics, replay] = ["metrics.go:main.count", "log.go:main.replay"]
        .map(|it| crash(&format!("{NIL} in {it}"), NIL, &[]));
    let corpus = [KnownFailure::new(&metrics, "")];
    let without_place = [old_line(&format!("store: crash: {NIL}"))];
    for (key, known, is_covered) in [
        (&metrics, &corpus[..], true),
        (&replay, &corpus, false),
        (&metrics, &[], false),
        (&metrics, &without_place, false),
    ] {
        let result = night_with_crash(NIL, key, known);
        assert_eq!(result.groups[0].accepted.is_some(), is_covered, "{key}");
        let text = render_text(&result);
        let is_explained =
            text.contains("names no place") && text.contains(&format!("triage '{key}"));
        assert_eq!(is_explained, !is_covered, "{text}");
    }
}

#[test]
fn a_place_that_an_entry_did_not_cover_stays_uncovered_once_the_corpus_has_it() {
    let [metrics, replay] = ["metrics.go:main.count", "log.go:main.replay"]
        .map(|it| crash(&format!("{NIL} in {it}"), NIL, &[]));
    let dir = tempfile::tempdir().unwrap();
    let list = crate::jobs::fuzz::known::KnownFailureList::from_corpus_dir(dir.path());
    list.initialise(vec![KnownFailure::new(&metrics, "")]).unwrap();
    let triage =
        TriageFile::deciding(&[format!("store: crash: {NIL}")], accepting(""), &[]).unwrap();
    let triage = triage.adapted_to(&EarlierNames::new(BTreeSet::new(), &list.read().unwrap()));
    list.initialise(vec![KnownFailure::new(&replay, "")]).unwrap();
    list.mark_new_places(&triage).unwrap();
    let known = list.read().unwrap();
    assert!(night_with_crash(NIL, &metrics, &known).groups[0].accepted.is_some());
    assert!(night_with_crash(NIL, &replay, &known).groups[0].accepted.is_none());
}

#[test]
fn an_entry_with_a_place_keeps_matching() {
    let rust = crash("panic: log has a gap in src/log.rs:#:5", "src/log.rs:31:5", &[]);
    let of_other_thread = "Assertion failed: 1 == 2 in debug.c:bioProcessBackgroundJobs";
    let redis =
        crash("Assertion failed: 1 == 2 in debug.c:debugCommand", "SIGABRT", &[of_other_thread]);
    for (entry, key, is_covered) in [
        ("src/log.rs:31:5", &rust, true),
        ("src/log.rs:47:5", &rust, false),
        ("log.rs:#:#", &rust, true),
        ("src/log.rs:#:#", &rust, true),
        ("og.rs:#:#", &rust, false),
        ("wal/log.rs:#:#", &rust, false),
        (of_other_thread, &redis, true),
        ("Assertion failed: 2 == 3 in debug.c:bioProcessBackgroundJobs", &redis, false),
        ("SIGABRT", &redis, false),
    ] {
        let result = night_with_crash(entry, key, &[]);
        assert_eq!(result.groups[0].accepted.is_some(), is_covered, "{entry}");
    }
}
