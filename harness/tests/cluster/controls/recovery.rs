//! The controls of the promises to keep commits and to recover.

use super::{expect, run_control, run_in_both_modes, try_all, write_store};
use crate::common::{Squall, cluster_or_skip};

const APPENDS: &str = "--workload list-append --faults none --nodes 1";
const KILLS: &str = "--faults kill --nodes 1";

const WITH_COUNTERS: &str = "every_node_serves = true\npromises.register = 'linearizable'\npromises.counter = 'linearizable'";
const MANY_KILLS: &str = "--faults kill --fault-every 400ms --fault-for 100ms";

/// The switches of a store, fields of its cluster file, options, the exit code, and a part of the output.
const CONTROLS: [(&str, &str, &str, i32, &str); 16] = [
    ("drop frozen", "", "--faults none --nodes 1", 1, "acknowledged writes were lost"),
    ("drop blind", "promises = 'si'", APPENDS, 1, "of retries"),
    ("drop blind", "promises = 'si'\ndurable = false", APPENDS, 0, "disclaims durability"),
    (
        "amnesia",
        "promises = 'rc'",
        "--workload rw-register --faults kill --nodes 1",
        1,
        "of retries",
    ),
    ("lag", "promises = 'si'\nreplicas_converge = true", APPENDS, 0, "not tested: kills, pauses"),
    ("read-only", "accepts_writes_again = true", KILLS, 1, "recovery: the store never recovered"),
    ("read-only", "every_node_serves = true", KILLS, 1, "closest to that write was fault"),
    ("limp-write", "every_node_serves = true", MANY_KILLS, 1, "stopped serving writes"),
    ("limp-add", WITH_COUNTERS, MANY_KILLS, 1, "`add` requests"),
    ("replicas", "every_node_serves = true", MANY_KILLS, 0, "VALID"),
    ("", WITH_COUNTERS, MANY_KILLS, 0, "VALID"),
    ("read-only", "", KILLS, 3, "add `accepts_writes_again = true`"),
    ("", "accepts_writes_again = true\nreplicas_converge = true", "--faults kill", 0, "VALID"),
    (
        "stuck",
        "promises.register = 'durable'\nreplicas_converge = true",
        "--faults none",
        1,
        "node n3 has disagreed",
    ),
    (
        "stuck",
        "promises.register = 'durable'",
        "--faults none",
        2,
        "add `replicas_converge = true`",
    ),
    ("lag", "promises.register = 'durable'\nreplicas_converge = true", "--faults none", 0, "VALID"),
];

#[test]
#[ignore = "nightly: runs 16 clusters"]
fn a_store_that_never_recovers_breaks_only_what_it_promised() {
    if cluster_or_skip().is_none() {
        return;
    }
    let named = CONTROLS.map(|it| (format!("{} with {:?}", it.0, it.1), it));
    try_all(named.into(), |(switches, fields, options, code, text)| {
        let squall = Squall::new();
        let output = run_control(&squall, switches, fields, &format!("{options} --time 6s"));
        expect(&squall.recheck_if_stalled(output), code, text)
    });
}

/// The first probe loses its client process, and the next one starts after the planned warm-up.
#[test]
#[ignore = "slow: waits for the recovery bound"]
fn a_write_is_tried_after_the_last_restart() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(
        &squall,
        "read-only hiccup",
        "survives = ['concurrent-kills']\naccepts_writes_again = true",
    );
    let path = squall.dir().join("store.toml");
    let file = std::fs::read_to_string(&path).unwrap();
    std::fs::write(path, file.replace("client = '", "client = 'sleep 2; exec ")).unwrap();
    let options = "plan store.toml --nodes=1 --clients=3 --time=6s --workload=register";
    let plan = squall.run(&Vec::from_iter(options.split(' ')));
    let mut plan: serde_json::Value = serde_json::from_str(&plan.stdout).unwrap();
    plan["schedule"].as_array_mut().unwrap().retain(|it| it["after_final_reads"] == true);
    plan["requested"] = serde_json::json!([]);
    std::fs::write(squall.dir().join("plan.json"), plan.to_string()).unwrap();
    let output = run_in_both_modes(&squall, &["run", "--plan", "plan.json"]);
    expect(&squall.recheck_if_stalled(output), 1, "of recovery after the last restart").unwrap();
}
