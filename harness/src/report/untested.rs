//! Finds the workloads and faults that a valid run of a cluster file did not test, although the
//! store may support them. A verdict covers only what was tested.

use std::path::Path;

use serde_json::Value;
use squall_checker::verdict::Verdict;
use squall_workloads::TransactionWorkloadKind;

use super::Report;
use super::hints::shell_quote_path;
use crate::plan::{MIXED, PLAN_FIELD};

/// Faults that every store should be tested against, as `(display name, fault kinds)`. An entry
/// counts as tested if the run included any one of its kinds.
const COMMON_FAULTS: [(&str, &[&str]); 3] = [
    ("partitions", &["partition"]),
    ("node crashes", &["kill"]),
    ("power failures", &["power", "torn"]),
];

/// The features that a run did not test, and a command that tests them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct UntestedFeatures {
    /// Comma-separated names, such as `transactions, power failures`.
    pub(super) names: String,
    pub(super) command: String,
}

/// Returns the workloads and faults that a run did not test, or `None` if there are none. This
/// applies only to runs of a cluster file with a valid verdict; any other run gives `None`.
pub(super) fn find_untested(report: &Report) -> Option<UntestedFeatures> {
    let header = report.header.as_ref().filter(|_| report.judgement.verdict == Verdict::Valid)?;
    let plan = header.extra.get(PLAN_FIELD)?;
    let settings = plan["system"].get("cluster-file")?;
    let (mut what, mut args) = (Vec::new(), Vec::new());
    let parts = plan["workload"][MIXED].as_array().map_or(&[][..], Vec::as_slice);
    let does_transactions = |kind: &&TransactionWorkloadKind| {
        let mut all = parts.iter().chain([&plan["workload"]]);
        all.any(|workload| !workload[kind.name()].is_null())
    };
    if settings["cluster"]["client"].is_string()
        && !TransactionWorkloadKind::ALL.iter().any(|kind| does_transactions(&kind))
    {
        what.push("transactions");
        args.push("--workload list-append".to_owned());
    }
    let lists = |list: &Value, kind: &str| {
        list.as_array().is_some_and(|kinds| kinds.iter().any(|listed| listed == kind))
    };
    let mut kinds = Vec::new();
    // Built-in faults need a cluster that Squall starts itself.
    let is_external = settings["cluster"]["nodes"].is_array();
    if is_external {
        args.push("--live".to_owned());
    }
    for (name, equivalents) in COMMON_FAULTS.into_iter().filter(|_| !is_external) {
        let is_tried = equivalents.iter().any(|kind| lists(&plan["requested"], kind));
        if !is_tried && !lists(&settings["cluster"]["disclaims"], equivalents[0]) {
            what.push(name);
            kinds.push(equivalents[0]);
        }
    }
    if !kinds.is_empty() {
        args.push(format!("--faults {}", kinds.join(",")));
    }
    let file = quoted_cluster_file_path(settings);
    let command = format!("squall run {file} {}", args.join(" "));
    (!what.is_empty()).then(|| UntestedFeatures { names: what.join(", "), command })
}

/// Returns the cluster file's path, quoted for a shell. The file is `<name>.toml`, or `squall.toml`
/// if the cluster takes its name from the directory.
fn quoted_cluster_file_path(settings: &Value) -> String {
    let dir = Path::new(settings["files"].as_str().unwrap_or_default());
    let name = settings["name"].as_str().unwrap_or_default();
    let own = dir.join(format!("{name}.toml"));
    let is_named_by_dir = dir.file_name().is_some_and(|dir| dir == name);
    let path = if is_named_by_dir && !own.exists() { dir.join("squall.toml") } else { own };
    let cwd = std::env::current_dir().unwrap_or_default();
    shell_quote_path(path.strip_prefix(cwd).unwrap_or(&path))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use squall_checker::check::NodeTraceAvailability;
    use squall_checker::history::History;
    use squall_checker::trace::NodeTraces;

    use super::super::tests::fixture::RunFixture;
    use super::*;

    /// Returns the untested features and the suggested command for a run with `plan`.
    fn advice_for(plan: &Value, is_valid: bool) -> Option<(String, String)> {
        let mut story = RunFixture::valid();
        if !is_valid {
            story.add_stale_read("k3");
        }
        story.header[PLAN_FIELD] = plan.clone();
        let history = History::read(story.to_jsonl().as_bytes()).unwrap();
        let report =
            Report::from_history(&history, NodeTraceAvailability::AtHand(&NodeTraces::default()));
        find_untested(&report).map(|untried| (untried.names, untried.command))
    }

    fn plan(workload: &str, faults: &[&str], cluster: &Value) -> Value {
        let settings = json!({ "name": "db", "files": "/srv/db files", "cluster": cluster });
        let system = json!({ "cluster-file": settings });
        json!({ "system": system, "workload": { workload: {} }, "requested": faults })
    }

    #[test]
    fn a_cluster_that_runs_already_is_not_offered_faults_that_need_a_sandbox() {
        let cluster = json!({ "client": "python3 client.py", "nodes": ["db1:1"] });
        let (what, command) = advice_for(&plan("register", &[], &cluster), true).unwrap();
        assert_eq!(what, "transactions");
        assert!(command.ends_with("db.toml' --workload list-append --live"), "{command}");
        assert_eq!(advice_for(&plan("list-append", &[], &cluster), true), None);
    }

    #[test]
    fn a_valid_run_names_what_was_not_tested_and_how_to_test_it() {
        let client = json!({ "client": "python3 client.py" });
        let storm = ["partition", "kill", "pause"];
        let (what, command) = advice_for(&plan("register", &storm, &client), true).unwrap();
        assert_eq!(what, "transactions, power failures");
        assert_eq!(
            command,
            "squall run '/srv/db files/db.toml' --workload list-append --faults power"
        );
        let (what, command) = advice_for(&plan("bank", &["torn"], &client), true).unwrap();
        assert_eq!(what, "partitions, node crashes");
        assert!(command.ends_with("db.toml' --faults partition,kill"), "{command}");
    }

    #[test]
    fn nothing_is_proposed_that_the_store_cannot_do_or_that_was_tried() {
        let http = json!({ "http": { "read": "GET /$KEY" }, "disclaims": ["power"] });
        let storm = ["partition", "kill"];
        assert_eq!(advice_for(&plan("register", &storm, &http), true), None);
        let client = json!({ "client": "python3 client.py" });
        let all = ["partition", "kill", "power"];
        assert_eq!(advice_for(&plan("list-append", &all, &client), true), None);
        assert_eq!(
            advice_for(&plan("register", &storm, &client), false),
            None,
            "a violation comes first"
        );
        assert_eq!(advice_for(&json!({ "system": { "quorum": {} } }), true), None);
    }
}
