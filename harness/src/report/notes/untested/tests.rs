//! Tests of the advice on what a valid run did not test.

use serde_json::json;
use squall_checker::check::NodeTraceAvailability;
use squall_checker::history::History;
use squall_checker::trace::NodeTraces;

use super::*;
use crate::plan::PLAN_FIELD;
use crate::report::tests::fixture::RunFixture;

/// A valid run with a partition and a kill, and the directory of its cluster file.
struct ClusterRunFixture {
    run: RunFixture,
    dir: tempfile::TempDir,
}

impl ClusterRunFixture {
    fn new(workload: &Value, mut cluster: Value) -> ClusterRunFixture {
        if cluster["http"].is_null() {
            cluster["client"] = "python3 client.py".into();
        }
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("db.toml"), "").unwrap();
        let settings = json!({ "name": "db", "nodes": 3, "files": dir.path(), "cluster": cluster });
        let mut run = RunFixture::valid();
        run.header[PLAN_FIELD] =
            json!({ "system": { "cluster-file": settings }, "workload": workload });
        ClusterRunFixture { run, dir }
    }

    fn with_registers(cluster: Value) -> ClusterRunFixture {
        ClusterRunFixture::new(&json!({ "register": {} }), cluster)
    }

    /// Saves `options`, which alternate between names and values, as those of the run.
    fn with_options(self, options: &str) -> ClusterRunFixture {
        let words: Vec<&str> = options.split(' ').collect();
        let typed =
            words.chunks(2).fold(TypedArguments::default(), |all, it| all.with(it[0], it[1]));
        RunDirectory::from_path(self.dir.path()).save_typed_arguments(&typed);
        self
    }

    /// Returns the hint, without the directory of the cluster file.
    fn hint(&self) -> Option<String> {
        let history = History::read(self.run.to_jsonl().as_bytes()).expect("a history");
        let traces = NodeTraces::default();
        let report = Report::from_history(&history, NodeTraceAvailability::AtHand(&traces));
        let untested = find_untested(&report, Some(&RunDirectory::from_path(self.dir.path())))?;
        Some(untested.to_sentence().replace(&format!("{}/", self.dir.path().display()), ""))
    }
}

#[test]
#[cfg(target_arch = "x86_64")]
fn a_valid_run_names_what_was_not_tested_and_the_fields_that_test_it() {
    let mut fixture = ClusterRunFixture::with_registers(json!({}));
    assert_eq!(
        fixture.hint().unwrap(),
        "power failures, clock faults, concurrent kills, compare-and-set, deletes; try `squall \
         doctor db.toml`; as far as the store supports them, add `survives = [\"power\", \
         \"clock\"]`, `operations = [\"cas\", \"delete\"]`"
    );
    fixture.run.add_stale_read("k3");
    assert_eq!(fixture.hint(), None, "a violation comes first");
}

#[test]
fn a_fault_counts_as_tested_if_it_took_effect() {
    let cluster = json!({ "disclaims": ["clock"], "survives": ["power"] });
    let mut fixture = ClusterRunFixture::new(&json!({ "bank": {} }), cluster);
    let hint = fixture.hint().unwrap();
    assert_eq!(hint, "power failures; try `squall run db.toml --workload bank --faults power`");
    let all_down = json!({ "resolved": { "state": { "down": ["n1", "n2", "n3"] } } });
    fixture.run.add_fault(9, "torn", 2_100, 2_200, &json!({}), &all_down);
    assert_eq!(fixture.hint(), None);
}

#[test]
fn the_command_keeps_the_options_of_the_run_but_for_those_that_it_changes() {
    let cluster = json!({ "disclaims": ["clock"], "survives": ["power"] });
    let options = "--seed 7 --time 20s --faults kill --fault-for 1s --program new/db --out there";
    let fixture = ClusterRunFixture::new(&json!({ "bank": {} }), cluster).with_options(options);
    let command = "`squall run db.toml --time 20s --program new/db --out there --faults power`";
    assert!(fixture.hint().unwrap().ends_with(command), "{:?}", fixture.hint());
    std::fs::remove_file(fixture.dir.path().join("db.toml")).unwrap();
    assert_eq!(fixture.hint(), None, "the command would fail");
}

#[test]
fn a_fault_that_the_file_does_not_claim_is_left_to_its_author() {
    let http = json!({ "read": "GET /$KEY", "write": "PUT /$KEY/$VALUE" });
    let cluster = json!({ "http": http, "disclaims": ["clock"] });
    let fixture =
        ClusterRunFixture::with_registers(cluster).with_options("--faults kill --rate 50");
    let hint = fixture.hint().unwrap();
    let end = r#"["power"]`, `http.cas`, `http.delete`, and run `squall run db.toml --rate 50`"#;
    assert!(hint.ends_with(end), "{hint}");
}

#[test]
fn transactions_are_proposed_only_if_the_file_promises_an_isolation_level() {
    let workload = json!({ "register": { "cas_percent": 5, "deletes_percent": 5 } });
    let hint = |promises: Value| {
        let cluster = json!({ "nodes": ["db1:1"], "promises": promises });
        ClusterRunFixture::new(&workload, cluster).hint()
    };
    assert_eq!(hint(json!("linearizable")), None);
    assert_eq!(
        hint(json!({ "register": "linearizable", "bank": "si" })).unwrap(),
        "transactions; try `squall run db.toml --live --workload bank`"
    );
}

#[test]
#[cfg(target_arch = "x86_64")]
fn a_list_that_the_file_has_is_extended_and_not_added_again() {
    let fixture =
        ClusterRunFixture::with_registers(json!({ "survives": ["torn"], "operations": ["cas"] }));
    let hint = fixture.hint().unwrap();
    assert!(
        hint.ends_with(r#"add `"power", "clock"` to `survives`, `"delete"` to `operations`"#),
        "{hint}"
    );
}
