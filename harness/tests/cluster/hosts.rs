//! Tests faults over SSH, on three hosts without systemd that `hosts.sh` starts, each with sshd and etcd.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::common::{
    Squall, check_installed, exclusive_sandbox_or_skip, exit_code, interrupt, is_long,
    root_or_rerun, wait_for_output,
};

/// Prints what a fault must not leave changed.
const STATE: &str = "nft list ruleset; ps -C etcd,nft,sudo -o comm= -o state= | sed 's/[RD]$/S/'";

struct SshHosts {
    /// Its death ends all processes of the hosts.
    holder: Child,
    squall: Squall,
}

impl Drop for SshHosts {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

impl SshHosts {
    /// Starts the hosts, and writes the template with their addresses.
    fn start() -> Option<SshHosts> {
        let squall = exclusive_sandbox_or_skip()?;
        root_or_rerun("sshd")?;
        let needed = [("sshd", "openssh-server"), ("sudo", "sudo"), ("etcd", "etcd-server")];
        needed.iter().all(|(program, package)| check_installed(program, package)).then_some(())?;
        let mut holder = Command::new("unshare")
            .args(["--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child", "bash"])
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/hosts.sh"))
            .current_dir(squall.dir())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare starts");
        let said = BufReader::new(holder.stdout.take().expect("it is piped")).lines().next();
        let hosts = SshHosts { holder, squall };
        assert_eq!(said.and_then(Result::ok).as_deref(), Some("ready"));
        hosts.expect("init ssh", 0, "--live");
        (1..=3)
            .for_each(|it| hosts.edit("ssh.toml", &format!("db{it}:"), &format!("10.7.0.{it}:")));
        for (old, new) in [
            ("unit=etcd", "unit="),
            ("{ unit_pids; }", "{ pgrep -x etcd; }"),
            ("{ stop_unit; }", "{ : keep down; }"),
            ("{ start_unit; }", "{ /usr/local/bin/start-store; }"),
        ] {
            hosts.edit("ssh-faults.sh", old, new);
        }
        Some(hosts)
    }

    fn edit(&self, file: &str, old: &str, new: &str) {
        let path = self.squall.dir().join(file);
        let text = fs::read_to_string(&path).expect("the file exists");
        assert!(text.contains(old), "{file} lacks {old}");
        fs::write(path, text.replace(old, new)).expect("the file can be written");
    }

    /// Spawns a program in the network of the controller.
    fn spawn_program(&self, program: &str, line: &str) -> Child {
        let (network, dir) =
            (format!("--net=/proc/{}/ns/net", self.holder.id()), self.squall.dir());
        let args: Vec<&str> = [&network, program].into_iter().chain(line.split(' ')).collect();
        let path = format!("{}/bin:{}", dir.display(), std::env::var("PATH").unwrap_or_default());
        let env = [("PATH", &*path), ("XDG_STATE_HOME", &dir.to_string_lossy())];
        self.squall.spawn_program(Path::new("nsenter"), &args, &env)
    }

    fn spawn(&self, line: &str) -> Child {
        self.spawn_program(env!("CARGO_BIN_EXE_squall"), line)
    }

    fn expect(&self, line: &str, code: i32, expected: &str) -> String {
        let line = match line.split_once(' ') {
            Some((verb @ ("run" | "replay" | "fuzz" | "gate"), rest)) => {
                format!("{verb} --verbose {rest}")
            }
            _ => line.to_owned(),
        };
        let output = wait_for_output(self.spawn(&line));
        let text = output.text();
        assert!(
            exit_code(&output) == code && text.contains(expected),
            "{line}: {}\n{text}",
            output.status
        );
        text
    }

    fn on(&self, host: u32, command: &str) -> String {
        let namespace = |option, name| format!("--{option}=/proc/{}/ns/{name}", self.holder.id());
        let output = Command::new("nsenter")
            .args([namespace("mount", "mnt"), namespace("pid", "pid_for_children"), "sh".into()])
            .arg(self.squall.dir().join(format!("on{host}")))
            .arg(command)
            .output();
        String::from_utf8_lossy(&output.expect("nsenter starts").stdout).into_owned()
    }

    fn states(&self) -> [String; 3] {
        [1, 2, 3].map(|host| self.on(host, STATE))
    }

    /// Writes `plan.json`, with these faults from 1 s on.
    fn write_plan(&self, for_ms: u64, faults: &[Value]) {
        let plan = wait_for_output(self.spawn("plan ssh.toml --faults=none --seed=1"));
        let mut plan: Value = serde_json::from_str(&plan.stdout).expect("a plan is JSON");
        let entry =
            |(id, fault)| json!({"id": id, "at_ms": 1_000, "for_ms": for_ms, "fault": fault});
        plan["schedule"] = faults.iter().enumerate().map(entry).collect();
        for (phase, ms) in [("warm_up_ms", 1_000), ("storm_ms", for_ms), ("recovery_ms", 2_000)] {
            plan["timing"][phase] = ms.into();
        }
        fs::write(self.squall.dir().join("plan.json"), plan.to_string())
            .expect("it can be written");
    }
}

const RUN_PLAN: &str = "run ssh.toml --plan=plan.json --live";

fn isolate(target: Value) -> Value {
    json!({"partition": {"shape": {"isolate-one": {"target": target}}}})
}

#[test]
#[ignore = "nightly: needs sshd and etcd"]
fn etcd_on_three_hosts_is_valid_unless_its_reads_are_serializable() {
    let Some(hosts) = SshHosts::start() else { return };
    let before = hosts.states();
    let text = hosts.expect("run ssh.toml --live --seed=1", 0, "all took effect, all healed");
    assert!(["1 kill", "1 pause", "1 partition"].iter().all(|it| text.contains(it)), "{text}");
    assert!(hosts.states() == before && before[0].contains("table inet own"));
    if is_long() {
        hosts.expect("run ssh.toml --live --seed=1 --faults=episodes", 0, "all took effect");
        hosts.expect("run ssh.toml --live --seed=1 --faults=partition --time=40s", 0, "all healed");
    }
    hosts.edit(
        "etcd-client.py",
        r#""range", {"key": key}"#,
        r#""range", {"key": key, "serializable": True}"#,
    );
    hosts.edit("ssh.toml", "\nleader ", "\nrate = 400\nleader ");
    hosts.edit("ssh.toml", "\n[fault.partition]", "\n[usual]\nbind = 'node'\n[fault.partition]");
    // Reads are only stale while the others write. Without their leader, they may not elect a new
    // one before the heal.
    hosts.write_plan(4_000, &[isolate(json!("follower"))]);
    hosts.expect(RUN_PLAN, 1, "not linearizable");
    hosts.expect("replay latest --live --until-fail", 1, "reproduced");
}

/// Returns `parent` and its descendants that run Squall.
fn squall_processes(parent: u32) -> Vec<Pid> {
    let tasks = fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten();
    let children: String =
        tasks.flat_map(|it| fs::read_to_string(it.path().join("children"))).collect();
    let children = children.split_whitespace().flat_map(str::parse).flat_map(squall_processes);
    let is_squall =
        fs::read_link(format!("/proc/{parent}/exe")).is_ok_and(|it| it.ends_with("squall"));
    children.chain(is_squall.then(|| Pid::from_raw(parent.cast_signed()))).collect()
}

#[test]
#[ignore = "needs sshd and etcd"]
fn the_hosts_heal_themselves_however_squall_ends() {
    let Some(hosts) = SshHosts::start() else { return };
    let before = hosts.states();
    let on = |kind: &str, node: &str| json!({kind: {"target": {"node": node}}});
    hosts.write_plan(
        600_000,
        &[on("kill", "n1"), on("pause", "n2"), isolate(json!({"node": "n3"}))],
    );
    let switch = |state| {
        wait_for_output(
            hosts.spawn_program("ip", &format!("address {state} 10.7.0.100/24 dev switch")),
        )
    };
    for ending in ["Ctrl-C", "kill -9", "unreachable"] {
        let run = hosts.spawn(RUN_PLAN);
        hosts.squall.wait_for("all three faults", || {
            let [first, second, third] = hosts.states();
            !first.contains("etcd") && second.contains(" T") && third.contains("drop")
        });
        let began = Instant::now();
        match ending {
            "Ctrl-C" => interrupt(&run),
            "kill -9" => {
                squall_processes(run.id()).into_iter().for_each(|it| _ = kill(it, Signal::SIGKILL))
            }
            _ => drop(switch("del")),
        }
        hosts.squall.wait_for("the hosts to heal", || hosts.states() == before);
        println!("{ending}: healed after {:?}", began.elapsed());
        if ending == "unreachable" {
            switch("add");
            interrupt(&run);
        }
        assert_ne!(exit_code(&wait_for_output(run)), 0);
    }
}

#[test]
#[ignore = "nightly: needs sshd and etcd"]
fn a_host_that_cannot_carry_out_a_fault_is_named_and_a_short_fault_is_no_evidence() {
    let Some(hosts) = SshHosts::start() else { return };
    hosts.write_plan(2_000, &[json!({"pause": {"target": "leader"}})]);
    let refused = |host: &str, why: &str| {
        let text = hosts.expect(RUN_PLAN, 255, why);
        assert!(text.contains(&format!("on {host}")) && text.contains("no faults"), "{text}");
    };
    hosts.on(2, "cp /usr/sbin/sshd /run/copy && mount -t tmpfs none /usr/sbin && cp /run/copy /usr/sbin/sshd");
    refused("10.7.0.2", "nft is not installed");
    hosts.on(2, "umount /usr/sbin");
    hosts.on(3, "sed -i s/NOPASSWD:// /etc/sudoers.d/tester");
    refused("10.7.0.3", "sudo: a password is required");
    hosts.on(3, "sed -i 's/= /= NOPASSWD: /' /etc/sudoers.d/tester");
    hosts.edit("known_hosts", "* ", "10.7.0.1,10.7.0.2 ");
    refused("10.7.0.3", "Host key verification failed");
    hosts.edit("known_hosts", "10.7.0.1,10.7.0.2 ", "* ");

    hosts.write_plan(3_000, &[isolate(json!({"node": "n1"}))]);
    hosts.edit(
        "ssh-faults.sh",
        "  echo begun\n",
        "  echo begun; [[ $rules != *10.7* ]] || { sleep 2; return; }\n",
    );
    hosts.expect(RUN_PLAN, 3, "ended early");
    // A service manager starts the node again, while the command still holds.
    hosts.edit("ssh-faults.sh", ": keep down;", "(sleep 1.5; start) > /dev/null 2>&1 &");
    hosts.write_plan(3_000, &[json!({"kill": {"target": "leader"}})]);
    hosts.expect(RUN_PLAN, 3, "succeeds before the heal");
    hosts.edit("ssh-faults.sh", "/usr/local/bin/start-store;", "false;");
    hosts.expect(RUN_PLAN, 255, "repair the node by hand");
}

#[test]
#[ignore = "nightly: needs sshd and etcd"]
fn fuzz_and_gate_need_live_and_stop_at_an_unhealthy_cluster() {
    let Some(hosts) = SshHosts::start() else { return };
    let gate = "squall_gate = 1\n[[check]]\nname = 'c'\nruns = 1\nrun = 'ssh.toml --time 8s --faults pause'";
    fs::write(hosts.squall.dir().join("gate.toml"), gate).unwrap();
    hosts.expect("fuzz ssh.toml --runs=1", 254, "add `--live`");
    hosts.expect("gate gate.toml", 254, "add `--live`");
    hosts.expect("fuzz ssh.toml --live --jobs=2", 254, "one run at a time");
    hosts.expect("gate gate.toml --live --seed=1", 0, "");
    hosts.expect("fuzz ssh.toml --live --seed=1 --runs=1 --faults=kill -- --time=8s", 0, "kill 1");

    hosts.edit("ssh.toml", "\nready ", "\n# ready ");
    hosts.on(2, "pkill -STOP -x etcd");
    let text = hosts.expect("fuzz ssh.toml --live --seed=2 --runs=5", 2, "no further run starts");
    assert!(text.contains("for 10.7.0.2") && !text.contains("2 runs"), "{text}");
    hosts.expect("gate gate.toml --live --seed=2", 255, "for 10.7.0.2");
}
