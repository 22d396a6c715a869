//! Tests of settings in cluster files.

use std::fs;

use serde_json::Value;

use crate::common::{check_installed, exclusive_cluster_or_skip, exit_code, require_python};

const VALUE: &str = "a b; $(exit 1) `exit 1` \"$IP\" #";

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_value_reaches_every_command_unchanged() {
    require_python();
    let Some(squall) = crate::common::sandbox_or_skip() else { return };
    assert_eq!(exit_code(&squall.run(&["init", "python"])), 0);
    let check = r#"[ "$mode" = "$(cat "$FILES/expected")" ]"#;
    let file = format!(
        "port = 8080\nrun = '{check} && exec python3 $FILES/store.py $IP $PEERS'\n\
         setup = '{check}'\nversion = '{check} && echo v7'\n\
         client = '{check} && exec python3 client.py'\n[settings]\nmode = [1, '{VALUE}']\n\
         [usual]\nnodes = 1\nclients = 3\nrate = 200\ntime = '2s'\nfaults = 'none'"
    );
    fs::write(squall.dir().join("db.toml"), file).expect("a cluster file");
    fs::write(squall.dir().join("expected"), VALUE).expect("a file");
    let run = squall.run(&["run", "db.toml", "--set", &format!("mode={VALUE}")]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let header: Value = history.lines().next().and_then(|it| it.parse().ok()).expect("a header");
    assert_eq!(header["system"], format!("db (v7) with mode={VALUE:?}, 1 node"));
    assert_eq!(header["clients"], 3);
}

#[test]
#[ignore = "nightly: needs MongoDB"]
fn comparing_mongodb_shows_that_write_concern_1_loses_writes() {
    if !check_installed("mongod", "mongodb") {
        return;
    }
    let Some(squall) = exclusive_cluster_or_skip() else { return };
    assert_eq!(exit_code(&squall.run(&["init", "mongodb"])), 0);
    let args = "compare mongodb.toml --set read_concern=local --profiles episodes --seed 1 --out c";
    let output = squall.run(&args.split(' ').collect::<Vec<_>>());
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    let report = fs::read_to_string(squall.dir().join("c/compare.json")).expect("a report");
    let report: Value = report.parse().expect("JSON");
    assert_eq!(report["use"], "read_concern=local write_concern=majority", "{}", output.text());
    for cell in report["cells"].as_array().expect("cells") {
        let has_lost =
            cell["runs"].as_array().expect("runs").iter().any(|it| it["lost_writes"] != 0);
        assert_eq!(has_lost, cell["settings"]["write_concern"] == "1", "{}", output.text());
    }
}
