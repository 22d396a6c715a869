//! Runs nodes from a container image that the tests build without a container engine. Its program
//! starts as root, hands its data to another user, and switches to that user.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::common::images::TestLayerEntry::{Directory, File};
use crate::common::images::{build_layer, host_architecture, save_docker_archive};
use crate::common::{
    CapturedOutput, Squall, check_installed, disks_or_skip, exit_code, report_missing_package,
    wait_for_output,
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
        "ExposedPorts": { "8080/tcp": {} },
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
#[ignore = "needs QEMU, a kernel image and a C compiler"]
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
#[ignore = "needs a C compiler with a static libc"]
fn the_loss_of_an_images_unsynced_data_is_detected() {
    let Some(squall) = setup_or_skip() else { return };
    write_cluster_file(&squall, "run = \"exec /store /data 'forget'\"");
    let output = run_with_faults(&squall, "power");
    assert_eq!(exit_code(&output), 1, "{}", output.text());
}

#[test]
#[ignore = "needs a C compiler with a static libc"]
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
#[ignore = "needs a C compiler with a static libc"]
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
