//! Runs nodes from a container image that the tests build without a container engine. Its program
//! starts as root, hands its data to another user, and switches to that user.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::common::images::TestLayerEntry::{Directory, File};
use crate::common::images::{build_layer, host_architecture, save_docker_archive};
use crate::common::{
    CapturedOutput, Squall, check_installed, disks_or_skip, exit_code, interrupt,
    report_missing_package, wait_for_output,
};
use crate::exact::exact_or_skip;

const CLUSTER_FILE: &str = "image = \"store.tar\"\nport = 8080\n[http]\nread = \"GET /$KEY\"\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\n";

/// Creates a test directory with the image `store.tar` and the cluster file `store.toml`.
fn setup_or_skip() -> Option<Squall> {
    setup_with(disks_or_skip)
}

fn setup_with(program: fn() -> Option<Squall>) -> Option<Squall> {
    let squall = program()?;
    if !squall.run(&["__probe", "other-users"]).stdout.contains("\"works\"") {
        // An ordinary user needs `newuidmap` for an image with several users.
        report_missing_package("uidmap");
        return None;
    }
    if !check_installed("cc", "gcc") {
        return None;
    }
    let program = squall.dir().join("store");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/store.c");
    let built =
        Command::new("cc").args(["-O1", "-static", "-o"]).args([&program, &source]).status();
    assert!(built.expect("cc can be started").success(), "the store of the image is built");
    let files = build_layer(&[
        ("store", 0o755, 0, File(&fs::read(program).expect("it is built"))),
        ("data", 0o755, 0, Directory),
        ("data/first", 0o600, 7, File(b"1")),
        ("etc/passwd", 0o644, 0, File(b"root:x:0:0:root:/root:/bin/sh\n")),
    ]);
    let config = json!({
        "Entrypoint": ["/store"], "Cmd": ["/data"], "Volumes": { "/../data": {}, "/run": {}, "/": {} },
        "ExposedPorts": { "8080/tcp": {} }, "StopSignal": "SIGUSR2",
    });
    save_docker_archive(
        &squall.dir().join("store.tar"),
        &[files],
        host_architecture(),
        &config,
        <[u8]>::to_vec,
    );
    write_cluster_file(&squall, "");
    Some(squall)
}

/// Writes `store.toml` with the additional `fields`.
fn write_cluster_file(squall: &Squall, fields: &str) {
    fs::write(squall.dir().join("store.toml"), format!("{fields}\n{CLUSTER_FILE}"))
        .expect("a file");
}

fn run_with_cache(squall: &Squall, args: &[&str]) -> CapturedOutput {
    let cache = squall.dir().join("cache").display().to_string();
    wait_for_output(squall.spawn_with_env(args, &[("SQUALL_CACHE", &cache)]))
}

/// Runs a single node with `faults`. The store is consistent as long as it loses no data.
fn run_with_faults(squall: &Squall, faults: &str) -> CapturedOutput {
    let args = ["run", "store.toml", "--nodes", "1", "--time", "9s", "--seed", "3"];
    // Under other disk rules, a probe's sync could persist data that the store has not synced.
    run_with_cache(
        squall,
        &[&args[..], &["--disk-rules", "posix-strict", "--faults", faults]].concat(),
    )
}

#[test]
#[ignore = "needs a C compiler with a static libc"]
fn an_image_that_gives_its_data_to_another_user_survives_power_failures() {
    let Some(squall) = setup_or_skip() else { return };
    let output = run_with_faults(&squall, "power,kill,clock");
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    let node = squall.latest().join("nodes/n1");
    let log = fs::read_to_string(node.join("log.txt")).expect("a node has a log");
    assert!(log.contains("user 999 serves /data"), "{log}");
    assert_eq!(fs::read(node.join("data/data/first")).expect("the image has it there"), b"1");
}

#[test]
#[ignore = "nightly: needs QEMU, a kernel image and a C compiler"]
fn a_run_of_an_image_replays_byte_for_byte() {
    let Some(squall) = setup_with(exact_or_skip) else { return };
    let args = ["--exact", "--nodes=1", "--time=2s", "--faults=none", "--seed=3"];
    let output = run_with_cache(&squall, &[&["run", "store.toml"][..], &args].concat());
    assert!([0, 3].contains(&exit_code(&output)), "{}", output.text());
    let log = fs::read_to_string(squall.latest().join("nodes/n1/log.txt")).expect("a log");
    assert!(log.contains("user 999 serves /data"), "{log}");
    let again = run_with_cache(&squall, &["replay", "latest", "--exact"]);
    assert!(again.stdout.contains("files are byte-identical to the recording"), "{}", again.text());
}

#[test]
#[ignore = "nightly: needs a C compiler with a static libc"]
fn the_loss_of_an_images_unsynced_data_is_detected() {
    let Some(squall) = setup_or_skip() else { return };
    write_cluster_file(&squall, "run = \"exec /store /data 'forget'\"");
    let output = run_with_faults(&squall, "power");
    assert_eq!(exit_code(&output), 1, "{}", output.text());
}

#[test]
#[ignore = "nightly: needs a C compiler with a static libc"]
fn data_outside_the_faulty_disk_is_reported_and_makes_the_run_vacuous() {
    let Some(squall) = setup_or_skip() else { return };
    write_cluster_file(&squall, "run = \"/store /kept forget\"");
    let output = run_with_faults(&squall, "power");
    assert_eq!(exit_code(&output), 3, "{}", output.text());
    assert!(output.stdout.contains("data = [\"/kept\"]"), "{}", output.text());
    write_cluster_file(&squall, "run = \"/store /kept\"\ndata = [\"/kept\"]");
    let output = run_with_faults(&squall, "power");
    assert_eq!(exit_code(&output), 0, "{}", output.text());
}

#[test]
#[ignore = "nightly: needs a C compiler with a static libc"]
fn an_image_can_be_passed_as_the_program() {
    let Some(squall) = setup_or_skip() else { return };
    let image = squall.dir().join("store.tar");
    fs::copy(&image, squall.dir().join("other.tar")).expect("a copy");
    let written = run_with_cache(&squall, &["init", "other.tar"]);
    assert_eq!(exit_code(&written), 0, "{}", written.text());
    let args = ["--nodes=1", "--time=5s", "--faults=none", "--program", "store.tar"];
    let output = run_with_cache(&squall, &[&["run", "other.toml"][..], &args].concat());
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    let program = fs::read_to_string(squall.latest().join("program.json")).expect("a program");
    let program: Value = serde_json::from_str(&program).expect("JSON");
    assert_eq!((&program["version"], &program["named"]), (&json!("store.tar"), &json!(true)));
    let other = run_with_cache(&squall, &["run", "raft", "--program", "store.tar"]);
    assert_eq!(exit_code(&other), 254, "{}", other.text());
    assert!(other.stderr.contains("cannot run from a container image"), "{}", other.text());
}

#[test]
#[ignore = "needs a C compiler with a static libc"]
fn a_mistake_about_an_image_is_named_before_anything_starts() {
    let Some(squall) = setup_or_skip() else { return };
    for (fields, cause) in [
        ("run = \"/store | cat\"", "`run` contains `|`, which needs a shell"),
        ("run = \"/sotre\"", "does not contain the program `/sotre`"),
        ("data = [\"../x\"]", "must be an absolute path"),
        ("init = \"x\"", "`init` cannot be used with `image`"),
    ] {
        write_cluster_file(&squall, fields);
        let output = run_with_faults(&squall, "none");
        assert_eq!(exit_code(&output), 254, "{}", output.text());
        assert!(output.stderr.contains(cause), "{}", output.text());
    }
    assert!(!squall.dir().join("results").exists());
}

/// Replaces `store.tar` by an image with large IDs, an empty entry point, port 80 and variables
/// that Squall also has, and writes `store.toml` for it with `squall init`.
fn write_demanding_image(squall: &Squall) {
    let owner = 1_000_660_000;
    let files = build_layer(&[
        ("bin/store", 0o755, 0, File(&fs::read(squall.dir().join("store")).expect("it is built"))),
        ("data", 0o700, owner, Directory),
        ("home", 0o700, owner, Directory),
        ("home/owned", 0o600, owner, File(b"mine\n")),
        ("home/deleted", 0o600, owner, File(b"x")),
        ("etc/hostname", 0o644, 0, File(b"builder\n")),
    ]);
    let config = json!({
        "Entrypoint": [""], "Cmd": ["store", "/data"], "User": format!("{owner}:100001"),
        "Env": ["INSPECT=1", "PORT=80", "STATE=/data/state", "ID=abc", "N=7", "PEERS=own"],
        "Volumes": { "/data": {} }, "ExposedPorts": { "80/tcp": {} },
    });
    let archive = squall.dir().join("store.tar");
    save_docker_archive(&archive, &[files], host_architecture(), &config, <[u8]>::to_vec);
    fs::remove_file(squall.dir().join("store.toml")).expect("the setup wrote it");
    let written = run_with_cache(squall, &["init", "store.tar"]);
    assert_eq!(exit_code(&written), 0, "{}", written.text());
}

const SHORT_RUN: [&str; 7] =
    ["run", "store.toml", "--nodes=1", "--time=2s", "--rate=100", "--faults=none", "--seed=1"];

/// Asserts that the log of `n1` in the latest run has each of `lines`.
fn assert_logged(squall: &Squall, lines: &[&str]) {
    let log = fs::read_to_string(squall.latest().join("nodes/n1/log.txt")).expect("a log");
    for line in lines {
        assert!(log.lines().any(|logged| logged.ends_with(line)), "`{line}` is missing: {log}");
    }
}

/// What the node of [`write_demanding_image`] would log under Docker.
const LOGGED_UNDER_DOCKER: [&str; 11] = [
    "ids 1000660000:100001",
    "owner 1000660000",
    "/home/owned: mine",
    "host n1",
    "HOSTNAME=n1",
    "/etc/hostname: n1",
    "10.77.0.2 n1",
    "STATE=/data/state",
    "ID=abc",
    "N=7",
    "PEERS=own",
];

/// Returns the paths below `path` that the user `uid` could not copy or delete.
fn inaccessible_files(path: &Path, uid: u32) -> Vec<PathBuf> {
    let Ok(metadata) = path.symlink_metadata() else { return vec![path.to_owned()] };
    let needed = if metadata.is_dir() { 0o700 } else { 0o400 };
    let is_plain = metadata.is_dir() || metadata.is_file() || metadata.is_symlink();
    if !is_plain || metadata.uid() != uid || metadata.mode() & needed != needed {
        return vec![path.to_owned()];
    }
    let entries = metadata.is_dir().then(|| fs::read_dir(path)).into_iter().flatten().flatten();
    entries.flatten().flat_map(|entry| inaccessible_files(&entry.path(), uid)).collect()
}

fn inaccessible_run_files(squall: &Squall) -> Vec<PathBuf> {
    inaccessible_files(&squall.dir().join("results"), nix::unistd::geteuid().as_raw())
}

#[test]
#[ignore = "nightly: needs a C compiler with a static libc"]
fn a_node_finds_what_it_would_find_under_docker() {
    let Some(squall) = setup_or_skip() else { return };
    write_demanding_image(&squall);
    let output = run_with_cache(&squall, &SHORT_RUN);
    assert!([0, 3].contains(&exit_code(&output)), "{}", output.text());
    assert!(!output.text().contains("overwrites"), "{}", output.text());
    assert_logged(&squall, &LOGGED_UNDER_DOCKER);
    assert_logged(&squall, &["SQUALL_ID=1", "SQUALL_STATE=new"]);
    assert_eq!(inaccessible_run_files(&squall), [] as [PathBuf; 0]);

    let file = squall.dir().join("store.toml");
    let text = fs::read_to_string(&file).expect("a cluster file");
    fs::write(&file, text.replace("keep_image_env = true", "")).expect("a file");
    let output = run_with_cache(&squall, &SHORT_RUN);
    let warning = "overwrites `ID`, `N`, `PEERS`, `STATE`";
    assert!(output.stderr.contains(warning), "{}", output.text());
    assert!(
        !fs::read_to_string(squall.latest().join("nodes/n1/log.txt"))
            .expect("a log")
            .contains("abc")
    );
}

#[test]
#[ignore = "nightly: needs a C compiler with a static libc"]
fn the_files_of_an_interrupted_or_killed_run_are_accessible() {
    let Some(squall) = setup_or_skip() else { return };
    write_demanding_image(&squall);
    let cache = squall.dir().join("cache").display().to_string();
    for is_killed in [false, true] {
        let args = ["run", "store.toml", "--nodes=1", "--time=60s", "--rate=20", "--faults=none"];
        let mut child = squall.spawn_with_env(&args, &[("SQUALL_CACHE", &cache)]);
        let log = squall.dir().join("results/latest/nodes/n1/log.txt");
        squall.wait_for("the node to serve", || {
            fs::read_to_string(&log).is_ok_and(|log| log.contains("serves /data"))
        });
        assert!(!inaccessible_run_files(&squall).is_empty());
        if is_killed {
            child.kill().expect("it runs");
        } else {
            interrupt(&child);
        }
        wait_for_output(child);
        if is_killed {
            squall.wait_for("the cleanup to end", || squall.processes().is_empty());
        }
        assert_eq!(inaccessible_run_files(&squall), [] as [PathBuf; 0]);
        fs::remove_dir_all(squall.dir().join("results")).expect("the run can be deleted");
    }
}

#[test]
#[ignore = "needs root, `newuidmap` and a C compiler with a static libc"]
fn an_ordinary_user_runs_an_image_with_large_ids() {
    let Some(squall) = setup_or_skip() else { return };
    if crate::common::root_or_rerun("becoming another user").is_none()
        || !check_installed("newuidmap", "uidmap")
    {
        return;
    }
    write_demanding_image(&squall);
    let program = squall.copy_program("squall");
    fs::set_permissions(squall.dir(), fs::Permissions::from_mode(0o777)).expect("a directory");
    // With and without subordinate IDs. The files in `/etc` change only in a private namespace.
    for (index, ranges) in ["65534:200000:65536\n", ""].into_iter().enumerate() {
        fs::write(squall.dir().join("subids"), ranges).expect("a file");
        let script = "umask 077 && mount --bind subids /etc/subuid && mount --bind subids \
                      /etc/subgid && exec setpriv --reuid 65534 --regid 65534 \
                      --clear-groups \"$@\"";
        let program = program.to_str().expect("a UTF-8 path");
        let args = [&["--mount", "sh", "-c", script, "sh", program][..], &SHORT_RUN].concat();
        let cache = squall.dir().join(format!("cache-{index}")).display().to_string();
        let env = [("SQUALL_CACHE", &*cache)];
        let output = wait_for_output(squall.spawn_program(Path::new("unshare"), &args, &env));
        assert!([0, 3].contains(&exit_code(&output)), "{}", output.text());
        assert_logged(&squall, &LOGGED_UNDER_DOCKER);
        assert_eq!(inaccessible_files(&squall.dir().join("results"), 65_534), [] as [PathBuf; 0]);
    }
}

#[test]
#[ignore = "nightly: needs a C compiler with a static libc"]
fn each_role_runs_its_own_image_or_a_program_of_the_host() {
    let Some(squall) = setup_or_skip() else { return };
    let program = fs::read(squall.dir().join("store")).expect("it is built");
    let files = build_layer(&[("other", 0o755, 0, File(&program))]);
    save_docker_archive(
        &squall.dir().join("other.tar"),
        &[files],
        host_architecture(),
        &json!({}),
        <[u8]>::to_vec,
    );
    let roles = r#"
[role.front]
image = "store.tar"
clients = true
[role.back]
image = "other.tar"
data = ["/kept"]
programs.other.run = "/other /kept"
config."/kept/conf" = "$ROLE $N_FRONT"
[role.host]
run = "sleep 1000"
port = 0
ready = "true"
"#;
    let file = CLUSTER_FILE.replace("image = \"store.tar\"", "") + roles;
    fs::write(squall.dir().join("store.toml"), file).expect("a file");
    let output =
        run_with_cache(&squall, &["run", "store.toml", "--time=4s", "--faults=kill@other"]);
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    let read =
        |path| fs::read_to_string(squall.latest().join("nodes/n2").join(path)).expect("a file");
    assert_eq!(read("programs/other.log").matches("serves /kept").count(), 2);
    assert_eq!(read("data/kept/conf"), "back 1");
}

#[test]
#[ignore = "slow: runs an upgrade"]
fn an_upgrade_stops_a_container_with_the_signal_of_its_image() {
    let Some(squall) = setup_or_skip() else { return };
    let output = run_with_cache(&squall, &[&SHORT_RUN[..], &["--upgrade-from=store.tar"]].concat());
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).unwrap();
    assert!(history.contains("(SIGUSR2)") && !history.contains("SIGKILL"));
}
