//! Cluster files that rely on the behaviour of 0.2.1 or of 0.2.2.

use std::fs;

use crate::common::{Squall, cluster_or_skip, require_python};
use crate::readme::run;

const CALM: &str = "run --faults none --time 2s";

/// Sends the Redis command in its arguments, after waiting for the seconds in the first one.
const SEND: &str = r#"import socket, sys, time
time.sleep(float(sys.argv[1]))
words = sys.argv[2:]
server = socket.create_connection(("n1", 6379))
server.sendall((f"*{len(words)}\r\n" + "".join(f"${len(it)}\r\n{it}\r\n" for it in words)).encode())
server.recv(99)
"#;

pub(crate) fn small_redis(fields: &str) -> Option<Squall> {
    require_python();
    let squall = cluster_or_skip()?;
    let file = format!(
        "protocol = 'redis'\nport = 6379\npromises.register = 'linearizable'\nusual.rate = 100\n\
         usual.operation_timeout = '5s'\n{fields}"
    );
    let files = [
        ("squall.toml", &*file),
        ("store.py", include_str!("../data/small_redis.py")),
        ("send.py", SEND),
    ];
    for (name, text) in files {
        fs::write(squall.dir().join(name), text).expect("a file");
    }
    Some(squall)
}

fn write_gate(squall: &Squall) {
    let gate = "squall_gate = 1\n[[check]]\nname = 'a'\nrun = 'squall.toml --faults none --time 2s'\nruns = 1";
    fs::write(squall.dir().join("gate.toml"), gate).expect("a file");
}

#[test]
#[ignore = "slow: observes three nodes first"]
fn a_single_server_that_is_not_a_stock_one_gets_one_node() {
    let Some(squall) = small_redis("run = 'python3 store.py'\noperations = ['delete']") else {
        return;
    };
    let said = run(&squall, CALM, 0);
    assert!(said.contains("one node: three nodes neither contacted"), "{said}");
    assert!(said.contains("not tested: replication"), "{said}");
    run(&squall, &format!("{CALM} --nodes 3"), 1);
    write_gate(&squall);
    assert!(run(&squall, "gate gate.toml", 0).contains("replication is not tested"));
}

#[test]
#[ignore = "slow: observes three nodes first"]
fn nodes_that_find_each_other_by_themselves_stay_three() {
    let Some(squall) = small_redis("run = 'python3 store.py forward'") else { return };
    let said = run(&squall, CALM, 0);
    assert!(said.contains("observing") && said.contains("3 nodes"), "{said}");
    assert!(!said.contains("unrelated servers"), "{said}");
}

#[test]
#[ignore = "slow: waits for a job that never ends"]
fn a_background_job_of_setup_gets_a_few_seconds() {
    let setup = "setup = 'python3 send.py 1 SET a b & sleep 600 &'";
    let Some(squall) = small_redis(&format!("run = 'python3 store.py'\nusual.nodes = 1\n{setup}"))
    else {
        return;
    };
    assert!(run(&squall, CALM, 0).contains("a background job of `setup` did not finish"));
    assert!(squall.latest().join("nodes/n1/data/key-61").exists());
}

#[test]
#[ignore = "slow: runs eight clusters"]
fn an_operation_that_the_server_lacks_is_skipped_unless_the_run_requires_it() {
    let fields = "run = 'python3 store.py'\nusual.nodes = 1\noperations = ['cas', 'delete']";
    let Some(squall) = small_redis(fields) else { return };
    let said = run(&squall, CALM, 0);
    assert!(said.contains("warning: skipped the workload register with `cas`"), "{said}");
    assert!(
        said.lines().any(|it| it.contains("not tested:") && it.contains("compare-and-set")),
        "{said}"
    );
    fs::copy(squall.latest().join("plan.json"), squall.dir().join("plan.json")).unwrap();
    fs::copy(squall.latest().join("history.jsonl"), squall.dir().join("h.jsonl")).unwrap();
    run(&squall, "replay latest", 0);
    run(&squall, "replay h.jsonl", 0);
    run(&squall, "run --plan plan.json", 255);
    run(&squall, &format!("{CALM} --cas 30"), 255);
    run(&squall, &format!("{CALM} --workload mixed"), 255);
    write_gate(&squall);
    let gate = squall.run(&["gate", "gate.toml"]);
    assert!(!gate.status.success() && gate.stdout.contains("`cas`"), "{}", gate.text());
}

#[test]
#[ignore = "slow: runs episodes"]
fn finally_may_remove_the_data_because_it_follows_the_last_restart() {
    let fields = "run = 'python3 store.py'\nusual.nodes = 1\nsurvives = ['concurrent-kills']\n\
                  driver.finally = 'python3 send.py 0 FLUSHALL'";
    let Some(squall) = small_redis(fields) else { return };
    run(&squall, "run --time 8s", 0);
    let plan = fs::read_to_string(squall.latest().join("plan.json")).unwrap();
    assert!(plan.contains("after_final_reads"));
    let mut files = fs::read_dir(squall.latest().join("nodes/n1/data")).unwrap().flatten();
    assert!(!files.any(|it| it.file_name().to_string_lossy().starts_with("key-")));
}
