//! Gives one shell line to every field that takes a command, and looks at what it leaves running.

use std::collections::BTreeSet;
use std::fs;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::common::{Squall, cluster_or_skip, exit_code, wait_for_output};
use crate::live::MockHttpCluster;

/// Starts a process in the background that is named after the field, and keeps the output open. It
/// ends with the test's directory.
fn background(field: &str, prefix: &str) -> String {
    format!("{prefix} sh -c 'while [ -d $FILES ]; do sleep 0.2; done' left-{field} & sleep 0.1")
}

/// Returns the fields whose background processes are running.
fn leftovers(squall: &Squall) -> String {
    let all = squall.processes();
    let own = all.iter().filter(|line| line.starts_with("sh -c while"));
    let fields = BTreeSet::from_iter(own.filter_map(|it| Some(it.split_once("left-")?.1.trim())));
    Vec::from_iter(fields).join(" ")
}

/// Returns the fields of a cluster file. `state` is a writable directory.
fn fields(prefix: &str, state: &str) -> String {
    let all = [
        ("version", "echo 1"),
        ("setup", ":"),
        ("ready", ":"),
        ("leader", "[ $ID = 1 ]"),
        ("driver.run", "sleep 1"),
        ("driver.finally", ":"),
        ("driver.check", "echo VALID"),
        ("fault.a.start", "touch STATE/on"),
        ("fault.a.end", "rm -f STATE/on"),
        ("fault.a.check", "[ ! -e STATE/on ]"),
    ];
    let line = |(field, rest): (&str, &str)| {
        let is_reaped = field == "version" || field.starts_with("driver");
        let first = background(field, if is_reaped { prefix } else { "" });
        format!("{field} = \"{first}; {}\"\n", rest.replace("STATE", state))
    };
    all.map(line).concat()
}

fn write_live_file(squall: &Squall, cluster: &MockHttpCluster, fields: &str) {
    cluster.write_cluster_file(squall, "");
    let path = squall.dir().join("live.toml");
    let text = fields.to_owned() + &fs::read_to_string(&path).expect("a cluster file");
    fs::write(path, text).expect("a cluster file");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn in_a_sandbox_every_field_may_start_a_background_process_and_none_survives() {
    let Some(squall) = cluster_or_skip() else { return };
    let line = background("node", "");
    let node = format!(
        "init = \"{line}\"\n[role.db]\nport = 8000\n[service.db]\nrole = 'db'\n\
         run = 'exec python3 -m http.server 8000'\nhealth = \"{line}\"\n\
         post_start = [{{ command = \"{line}\" }}]\n"
    );
    fs::write(squall.dir().join("store.toml"), fields("setsid", "/tmp") + &node).unwrap();
    let run = squall.run(&["run", "store.toml", "--faults=a", "--time=6s"]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    squall.wait_for("the end of all commands", || leftovers(&squall).is_empty());
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn only_the_background_processes_of_faults_survive_a_live_run() {
    let (squall, cluster) = (Squall::new(), MockHttpCluster::start(false));
    write_live_file(&squall, &cluster, &fields("setsid", "."));
    let run = squall.run(&["run", "live.toml", "--live", "--time=6s"]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    squall.wait_for("the clean-up", || leftovers(&squall) == "fault.a.end fault.a.start");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn when_squall_is_killed_a_hold_heals_and_all_other_commands_end() {
    let hold = "fault.b.hold = 'echo $PPID >new; mv new worker; echo on; cat; seq 99999 && touch healed'\n";
    let setup =
        format!("setup = \"{}; echo $PPID >new; mv new worker; wait\"\n", background("setup", ""));
    for (text, heals) in [(fields("setsid", ".") + hold, true), (setup + hold, false)] {
        let (squall, cluster) = (Squall::new(), MockHttpCluster::start(false));
        write_live_file(&squall, &cluster, &text);
        let mut run = squall.spawn(&["run", "live.toml", "--live", "--faults=b"]);
        let worker = || fs::read_to_string(squall.dir().join("worker")).ok()?.trim().parse().ok();
        squall.wait_for("the command", || worker().is_some() && !leftovers(&squall).is_empty());
        // Neither process may clean up for the other.
        kill(Pid::from_raw(run.id().cast_signed()), Signal::SIGSTOP).unwrap();
        kill(Pid::from_raw(worker().unwrap()), Signal::SIGKILL).unwrap();
        run.kill().unwrap();
        wait_for_output(run);
        squall.wait_for("the end of all commands", || squall.processes().is_empty());
        assert_eq!(squall.dir().join("healed").exists(), heals);
    }
}
