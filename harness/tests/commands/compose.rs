//! Tests how `squall init` calls Compose, with a script in its place. `PATH` has no container engine.

use std::fs;
use std::process::Command;

use crate::common::{CapturedOutput, Squall, exit_code, wait_for_output};

/// Uses one variable inside a word, and another as a fallback of a third.
const COMPOSE: &str = r#"case $* in
  version*) echo 2.30.1 ;;
  *--services) printf 'db\ndebug\n' ;;
  *) echo '{"name": "p", "services": {"db": {"image": "redis", "build": {},
       "command": ["x'$SHORT'", "'${FIRST:-$SECOND}'"]}}}' ;;
esac"#;

fn init(squall: &Squall, compose: Option<&str>, file: &str) -> CapturedOutput {
    fs::write(squall.dir().join("compose.yaml"), "").expect("a file of the test");
    if let Some(script) = compose {
        // A child process writes the script, or another test's child could keep it busy.
        let write = r#"printf '#!/bin/sh\n%s\n' "$0" > docker-compose; chmod +x docker-compose"#;
        let status =
            Command::new("sh").args(["-c", write, script]).current_dir(squall.dir()).status();
        assert!(status.expect("a shell can be started").success());
    }
    let dir = squall.dir().display().to_string();
    let env = [
        ("PATH", &*dir),
        ("SQUALL_CACHE", &dir),
        ("SHORT", "1"),
        ("FIRST", "first value"),
        ("SECOND", "unused"),
    ];
    wait_for_output(squall.spawn_with_env(&["init", file], &env))
}

#[test]
fn a_missing_old_or_failing_compose_is_explained() {
    for (script, expected) in [
        (None, "neither `docker compose` nor `docker-compose` is installed"),
        (Some("echo 1.29.2"), "is version 1.29.2, which is too old"),
        (Some("[ $1 = version ] || { echo 'yaml: line 3' >&2; exit 1; }"), "yaml: line 3"),
    ] {
        let squall = Squall::new();
        let output = init(&squall, script, "compose.yaml");
        assert!(exit_code(&output) == 254 && output.stderr.contains(expected), "{}", output.text());
        assert_eq!(output.stderr.contains("install Compose 2"), !expected.contains("yaml"));
        assert!(!squall.dir().join("squall.toml").exists());
    }
}

#[test]
fn values_from_the_environment_inactive_services_and_missing_images_are_announced() {
    let squall = Squall::new();
    let output = init(&squall, Some(COMPOSE), "compose.yaml");
    for expected in [
        "each run reads these `[secrets]`: FIRST, SHORT\n",
        "no active profile has them: debug",
        "docker-compose -f compose.yaml build db\n",
        "next, provide the images, and run: squall run\n",
    ] {
        assert!(output.stdout.contains(expected), "{}", output.text());
    }
    let text = fs::read_to_string(squall.dir().join("squall.toml")).unwrap();
    assert!(text.contains(r#"command = ["x${SHORT}", "${FIRST}"]"#), "{text}");
    assert_eq!(exit_code(&squall.run(&["plan"])), 0);
}

#[test]
fn json_needs_no_compose() {
    let squall = Squall::new();
    let json = r#"{"services": {"db": {"image": "redis", "environment": {"A": "first value"}}}}"#;
    fs::write(
        squall.dir().join("compose.json"),
        json.replace("{\"A\": \"first value\"}", "[\"A=1\"]"),
    )
    .unwrap();
    let short_form = init(&squall, None, "compose.json");
    assert!(short_form.stderr.contains("config --format json"), "{}", short_form.text());
    fs::write(squall.dir().join("compose.json"), json).unwrap();
    let output = init(&squall, None, "compose.json");
    for expected in ["`[secrets]`: FIRST\n", "docker pull redis\n"] {
        assert!(output.stdout.contains(expected), "{}", output.text());
    }
}

#[test]
#[ignore = "needs Compose"]
fn no_value_of_an_env_file_or_of_the_environment_is_copied() {
    let bin = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/stores/compose/bin");
    if !std::path::Path::new(bin).exists() {
        return crate::common::report_missing_package("docker-compose");
    }
    let compose = r#"
include: [sub/more.yaml]
services:
  db:
    image: redis:${TAG}
    env_file: [first.env, {path: second, format: raw}]
    environment: [CALLER, OWN=literal, "URL=redis://redis:${WORD}@db:${PORT}/$$x"]
    command: redis-server --requirepass ${PW}
    ports: ["${PORT}"]
    healthcheck: {test: "redis-cli -a $PW ping"}
"#;
    let squall = Squall::new();
    fs::create_dir(squall.dir().join("sub")).unwrap();
    for (name, text) in [
        ("compose.yaml", compose),
        (".env", "TAG=7\nPORT=6379\nWORD=redis\nPW='marked$1'"),
        ("first.env", "OWN=marked2\nBOTH=marked3\nHOME=\"marked4 $PW\""),
        ("second", "BOTH='marked5'"),
        ("sub/more.yaml", "services: {app: {image: app, command: [run, $INNER]}}"),
        ("sub/.env", "INNER=marked6"),
    ] {
        fs::write(squall.dir().join(name), text).unwrap();
    }
    let env = [("PATH", bin), ("CALLER", "marked7")];
    let said = wait_for_output(squall.spawn_with_env(&["init", "compose.yaml"], &env)).text();
    let text = said + &fs::read_to_string(squall.dir().join("squall.toml")).unwrap();
    assert!(!text.contains("marked"), "{text}");
    for expected in [
        r#"from_environment = ["PORT", "TAG"]"#,
        r#"connection.password = "${PW}""#,
        r#"env.URL = "redis://redis:${WORD}@db:6379/$$x""#,
        r#"env.OWN = "literal""#,
        r#"BOTH = { file = "second", raw = true }"#,
        r#"ENV1_HOME = { fallback = ".env", file = "first.env", name = "HOME" }"#,
        r#"INNER = { fallback = "sub/.env" }"#,
        "CALLER = {}",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}
