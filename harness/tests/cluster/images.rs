//! Runs nodes from a container image that the tests build without a container engine. Its program
//! starts as root, hands its data to another user, and switches to that user.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::common::images::Part::{File, Folder};
use crate::common::images::{layer, machine, save};
use crate::common::{Said, Squall, disks_or_skip, exit_code, finish, installed, missing};
use crate::exact::exact_or_skip;

const CLUSTER: &str = "image = \"store.tar\"\nport = 8080\n[http]\nread = \"GET /$KEY\"\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\n";

/// Creates a test directory with the image `store.tar` and the cluster file `store.toml`.
fn begin() -> Option<Squall> {
    begin_with(disks_or_skip)
}

fn begin_with(program: fn() -> Option<Squall>) -> Option<Squall> {
    let squall = program()?;
    if !squall.run(&["__probe", "other-users"]).stdout.contains("\"works\"") {
        // An ordinary user needs `newuidmap` for an image with several users.
        missing("uidmap");
        return None;
    }
    if !installed("cc", "gcc") {
        return None;
    }
    let program = squall.folder().join("store");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/store.c");
    let built =
        Command::new("cc").args(["-O1", "-static", "-o"]).args([&program, &source]).status();
    assert!(built.expect("cc can be started").success(), "the store of the image is built");
    let files = layer(&[
        ("store", 0o755, 0, File(&fs::read(program).expect("it is built"))),
        ("data", 0o755, 0, Folder),
        ("data/first", 0o600, 7, File(b"1")),
        ("etc/passwd", 0o644, 0, File(b"root:x:0:0:root:/root:/bin/sh\n")),
    ]);
    let config = json!({
        "Entrypoint": ["/store"], "Cmd": ["/data"], "Volumes": { "/../data": {}, "/run": {}, "/": {} },
        "ExposedPorts": { "8080/tcp": {} },
    });
    save(&squall.folder().join("store.tar"), &[files], machine(), &config, <[u8]>::to_vec);
    write(&squall, "");
    Some(squall)
}

/// Writes `store.toml` with the additional `fields`.
fn write(squall: &Squall, fields: &str) {
    fs::write(squall.folder().join("store.toml"), format!("{fields}\n{CLUSTER}")).expect("a file");
}

fn run(squall: &Squall, words: &[&str]) -> Said {
    let cache = squall.folder().join("cache").display().to_string();
    finish(squall.spawn_with(words, &[("SQUALL_CACHE", &cache)]))
}

/// Runs a single node with `faults`. The store is consistent as long as it loses no data.
fn play(squall: &Squall, faults: &str) -> Said {
    let words = ["run", "store.toml", "--nodes", "1", "--time", "9s", "--seed", "3"];
    // Under other disk rules, a probe's sync could persist data that the store has not synced.
    run(squall, &[&words[..], &["--disk-rules", "posix-strict", "--faults", faults]].concat())
}

#[test]
#[ignore = "needs a C compiler with a static libc"]
fn an_image_that_gives_its_data_to_another_user_survives_power_failures() {
    let Some(squall) = begin() else { return };
    let said = play(&squall, "power,kill,clock");
    assert_eq!(exit_code(&said), 0, "{}", said.text());
    let node = squall.latest().join("nodes/n1");
    let log = fs::read_to_string(node.join("log.txt")).expect("a node has a log");
    assert!(log.contains("user 999 serves /data"), "{log}");
    assert_eq!(fs::read(node.join("data/data/first")).expect("the image has it there"), b"1");
}

#[test]
#[ignore = "needs QEMU, a kernel image and a C compiler"]
fn a_run_of_an_image_comes_again_with_the_same_bytes() {
    let Some(squall) = begin_with(exact_or_skip) else { return };
    let words = ["--exact", "--nodes=1", "--time=2s", "--faults=none", "--seed=3"];
    let said = run(&squall, &[&["run", "store.toml"][..], &words].concat());
    assert!([0, 3].contains(&exit_code(&said)), "{}", said.text());
    let log = fs::read_to_string(squall.latest().join("nodes/n1/log.txt")).expect("a log");
    assert!(log.contains("user 999 serves /data"), "{log}");
    let again = run(&squall, &["replay", "latest", "--exact"]);
    assert!(again.stdout.contains("files are byte-identical to the recording"), "{}", again.text());
}

#[test]
#[ignore = "needs a C compiler with a static libc"]
fn what_an_image_does_not_sync_is_lost_and_found_out() {
    let Some(squall) = begin() else { return };
    write(&squall, "run = \"exec /store /data 'forget'\"");
    let said = play(&squall, "power");
    assert_eq!(exit_code(&said), 1, "{}", said.text());
}

#[test]
#[ignore = "needs a C compiler with a static libc"]
fn data_where_no_power_failure_reaches_are_named_and_prove_nothing() {
    let Some(squall) = begin() else { return };
    write(&squall, "run = \"/store /kept forget\"");
    let said = play(&squall, "power");
    assert_eq!(exit_code(&said), 3, "{}", said.text());
    assert!(said.stdout.contains("data = [\"/kept\"]"), "{}", said.text());
    write(&squall, "run = \"/store /kept\"\ndata = [\"/kept\"]");
    let said = play(&squall, "power");
    assert_eq!(exit_code(&said), 0, "{}", said.text());
}

#[test]
#[ignore = "needs a C compiler with a static libc"]
fn an_image_takes_the_place_of_a_program() {
    let Some(squall) = begin() else { return };
    let image = squall.folder().join("store.tar");
    fs::copy(&image, squall.folder().join("other.tar")).expect("a copy");
    let written = run(&squall, &["init", "other.tar"]);
    assert_eq!(exit_code(&written), 0, "{}", written.text());
    let words = ["--nodes=1", "--time=5s", "--faults=none", "--program", "store.tar"];
    let said = run(&squall, &[&["run", "other.toml"][..], &words].concat());
    assert_eq!(exit_code(&said), 0, "{}", said.text());
    let program = fs::read_to_string(squall.latest().join("program.json")).expect("a program");
    let program: Value = serde_json::from_str(&program).expect("JSON");
    assert_eq!((&program["version"], &program["named"]), (&json!("store.tar"), &json!(true)));
    let other = run(&squall, &["run", "raft", "--program", "store.tar"]);
    assert_eq!(exit_code(&other), 254, "{}", other.text());
    assert!(other.stderr.contains("cannot run from a container image"), "{}", other.text());
}

#[test]
#[ignore = "needs a C compiler with a static libc"]
fn a_mistake_about_an_image_is_named_before_anything_starts() {
    let Some(squall) = begin() else { return };
    for (fields, cause) in [
        ("run = \"/store | cat\"", "`run` contains `|`, which needs a shell"),
        ("run = \"/sotre\"", "does not contain the program `/sotre`"),
        ("data = [\"../x\"]", "must be an absolute path"),
        ("init = \"x\"", "`init` cannot be used with `image`"),
    ] {
        write(&squall, fields);
        let said = play(&squall, "none");
        assert_eq!(exit_code(&said), 254, "{}", said.text());
        assert!(said.stderr.contains(cause), "{}", said.text());
    }
    assert!(!squall.folder().join("results").exists());
}
