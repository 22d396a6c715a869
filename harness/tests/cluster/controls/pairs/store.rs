//! Turns a row of features into a cluster file for `tests/data/pairs_store.py`, and into options.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command};

use super::array::FeatureRow;
use crate::common::{Squall, require_python, search_path};

/// Writes both versions of the store.
pub(in crate::controls) fn write_programs(squall: &Squall) {
    require_python();
    for (dir, version) in [("old", "VERSION = 1"), ("new", "VERSION = 2")] {
        let path = squall.dir().join(dir).join("store");
        fs::create_dir_all(squall.dir().join(dir)).expect("a test folder");
        fs::write(
            &path,
            include_str!("../../../data/pairs_store.py").replace("VERSION = 1", version),
        )
        .expect("a test file");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("a test file");
    }
}

/// The feature `guarantee` is a position in its workload's list.
pub(super) fn guarantee_of(row: &FeatureRow) -> Option<&'static str> {
    let guarantees: &[&str] = match row["workload"] {
        "register" => {
            &["linearizable", "durable", "monotonic-reads", "regular", "read-your-writes"]
        }
        "set" => &["linearizable", "durable"],
        "counter" | "lock" => &["linearizable"],
        "queue" => &["exactly-once", "at-least-once", "in-order"],
        "bank" => &["strong-ser", "si", "ser"],
        _ => &["strong-ser", "si", "ser", "rc"],
    };
    guarantees.get(row["guarantee"].parse::<usize>().ok()?).copied()
}

/// Returns the switch of a store that is as weak as the row allows.
pub(super) fn correct_switch(row: &FeatureRow) -> &'static str {
    match guarantee_of(row) {
        Some("durable" | "si" | "ser" | "rc") => "lag",
        Some("monotonic-reads") if row["binding"] == "node" => "lag",
        _ => "none",
    }
}

/// Returns the switch of a store that plainly breaks the row's guarantee.
pub(super) fn broken_switch(row: &FeatureRow) -> &'static str {
    match guarantee_of(row) {
        Some("monotonic-reads") => "flicker",
        Some("rc") => "refused",
        Some("read-your-writes") => "drop",
        _ if row["upgrade"] != "none" && !["queue", "lock"].contains(&row["workload"]) => "blind",
        _ => "drop",
    }
}

pub(super) fn options_of(row: &FeatureRow) -> String {
    let mut options =
        format!("store.toml --workload {} --bind {}", row["workload"], row["binding"]);
    if row["faults"] != "default" {
        options += &format!(" --faults {}", row["faults"]);
    }
    if row["faults"] == "domains" {
        options += " --topology 3x1";
    }
    if row["upgrade"] != "none" {
        options += &format!(" --upgrade-from old/store --upgrade-variant {}", row["upgrade"]);
    }
    if row["settings"] != "none" {
        options += " --set mode=chosen";
    }
    if row["cluster"] == "live" {
        options += " --live";
    }
    if row["sandbox"] == "off" {
        options += " --no-sandbox";
    }
    options
}

/// Writes `store.toml`. A live row gets the nodes at `addresses`.
pub(super) fn write_cluster_file(
    squall: &Squall,
    row: &FeatureRow,
    switch: &str,
    addresses: &[String],
) {
    let promise = format!("{{ {} = '{}' }}", row["workload"], guarantee_of(row).unwrap_or("none"));
    let mut lines = vec![client_lines(row["transport"]), "usual.time = '10s'".into()];
    lines.push(format!("usual.rate = {}", if row["transport"] == "command" { 60 } else { 100 }));
    lines.push(match row["settings"] {
        "none" => format!("promises = {promise}"),
        "chosen" => format!("promises = {promise}\nsettings.mode = ['flicker', 'chosen']"),
        _ => format!("settings.mode = ['flicker', {{ value = 'chosen', promises = {promise} }}]"),
    });
    if row["workload"] == "lock" {
        lines.push("lease = '2s'\ndisclaims = ['clock']".into());
    }
    if row["recovery"] != "none" {
        lines.push(format!("{} = true", row["recovery"]));
    }
    lines.push(
        match row["drivers"] {
            "run" => "driver.run = 'new/store driver $PEERS'",
            "finally" => "driver.finally = 'new/store erase $PEERS'",
            "check" => "driver.check = 'squall check $HISTORY'",
            _ => "",
        }
        .into(),
    );
    if ["leader", "follow"].contains(&row["binding"]) {
        // Gates have no leader, so a fault that is aimed at theirs would be skipped.
        let table = if ["roles", "hidden"].contains(&row["roles"]) { "role.db." } else { "" };
        lines.push(format!("{table}leader = 'http://$IP:7000/leader'"));
    }
    if row["cluster"] == "live" {
        lines.push(format!("nodes = {addresses:?}"));
        lines.push("fault.freeze = { start = 'kill -STOP $(cat $IP/pid)', end = 'kill -CONT $(cat $IP/pid)' }".into());
    } else {
        lines.push("port = 7000\nprogram = 'new/store'\nsurvives = ['power']".into());
    }
    let run = |peers: &str| format!("'$PROGRAM node $IP {peers} {switch} $mode'");
    lines.push(match row["roles"] {
        "roles" => format!(
            "run = {}\nrole.db.count = 2\nrole.db.clients = true\nrole.gate = {{ clients = true }}",
            run("$PEERS_DB")
        ),
        "hidden" => format!(
            "run = {}\nrole.db.count = 1\nrole.gate = {{ count = 2, clients = true }}",
            run("$PEERS_DB")
        ),
        "programs" => {
            format!("programs.store.run = {}\nprograms.agent.run = 'sleep 9999'", run("$PEERS"))
        }
        _ if row["cluster"] == "live" => String::new(),
        _ => format!("run = {}", run("$PEERS")),
    });
    fs::write(squall.dir().join("store.toml"), lines.join("\n")).expect("a test file");
}

pub(in crate::controls) fn client_lines(transport: &str) -> String {
    let rules = "ok = ['OK'], absent = ['NIL'], failed = ['DOWN']";
    let send = |line: &str| {
        format!("\"bash -c 'exec 3<>/dev/tcp/$0/7000 && echo {line} >&3 && head -1 <&3' $IP\"")
    };
    match transport {
        "http" => {
            "http = { read = 'GET /$KEY', write = 'PUT /$KEY=$VALUE', failed = [503] }".into()
        }
        "tcp" => format!("tcp = {{ read = 'GET $KEY', write = 'SET $KEY $VALUE', {rules} }}"),
        "command" => format!(
            "command = {{ read = {}, write = {}, {rules} }}",
            send("GET $KEY"),
            send("SET $KEY $VALUE")
        ),
        "redis" => "protocol = 'redis'".into(),
        _ => "client = 'new/store client'".into(),
    }
}

/// The nodes of a live row, on loopback addresses of their own.
#[derive(Default)]
pub(super) struct RunningNodes {
    pub(super) addresses: Vec<String>,
    processes: Vec<Child>,
}

impl RunningNodes {
    pub(super) fn start(squall: &Squall, switch: &str) -> RunningNodes {
        let [second, third]: [u8; 2] = rand::random();
        let hosts = [1, 2, 3].map(|last| format!("127.{}.{third}.{last}", second.max(1)));
        let mut nodes = RunningNodes::default();
        for host in &hosts {
            let dir = squall.dir().join(host);
            fs::create_dir(&dir).expect("a test folder");
            let mut command = Command::new("python3");
            command.args(["-S", "../new/store", "node", host, &hosts.join(","), switch]);
            let process =
                command.env("PATH", search_path()).current_dir(&dir).spawn().expect("Python");
            fs::write(dir.join("pid"), process.id().to_string()).expect("a test file");
            nodes.processes.push(process);
            nodes.addresses.push(format!("{host}:7000"));
        }
        squall.wait_for("the nodes", || {
            nodes.addresses.iter().all(|it| TcpStream::connect(it).is_ok())
        });
        nodes
    }
}

impl Drop for RunningNodes {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}
