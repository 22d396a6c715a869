//! Tests the download of published releases and the demos that use them. A mock package manager
//! replaces the real ones, so the tests need no network.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::common::{CapturedOutput, Squall, exit_code, wait_for_output};

/// A mock `micromamba` that installs a release and logs the call. Its last two arguments are the
/// target directory and the package. Like micromamba 2.0, it refuses a directory that exists.
const WORKING_INSTALLER: &str = r#"
[ ! -e "$7" ] || { echo 'critical libmamba Non-conda folder exists at prefix'; exit 1; }
mkdir -p "$7/bin" && cd "$7/bin"
printf '#!/bin/sh\necho etcd Version: %s\n' "${8#*=}" > etcd && chmod +x etcd
echo "$8" >> "$CALLS"
"#;

/// Runs Squall with a private cache, and with the script `micromamba` first in `PATH`.
fn run_with_installer(squall: &Squall, micromamba: &str, args: &[&str]) -> CapturedOutput {
    wait_for_output(spawn_with_installer(squall, micromamba, args, &[]))
}

fn spawn_with_installer(
    squall: &Squall,
    micromamba: &str,
    args: &[&str],
    extra_env: &[(&str, &str)],
) -> std::process::Child {
    let programs = squall.dir().join("programs");
    fs::create_dir_all(&programs).expect("a folder");
    let file = programs.join("micromamba");
    fs::write(&file, format!("#!/bin/sh\n{micromamba}")).expect("a script");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).expect("a script that runs");
    let path = format!("{}:/usr/bin:/bin", programs.display());
    let inside = |name: &str| squall.dir().join(name).display().to_string();
    let (cache, calls) = (inside("cache"), inside("calls"));
    let own = [("PATH", &*path), ("SQUALL_CACHE", &cache), ("CALLS", &calls)];
    squall.spawn_with_env(args, &[&own[..], extra_env].concat())
}

fn count_installer_calls(squall: &Squall) -> usize {
    fs::read_to_string(squall.dir().join("calls")).unwrap_or_default().lines().count()
}

/// A command that fetches a release but starts no cluster.
const FETCH_ARGS: [&str; 4] = ["plan", "etcd", "--program", "conda:etcd=3.4.3"];

#[test]
fn a_release_is_fetched_once_and_its_command_is_printed() {
    let squall = Squall::new();
    let first = run_with_installer(&squall, WORKING_INSTALLER, &FETCH_ARGS);
    assert_eq!(exit_code(&first), 0, "{}", first.text());
    assert!(first.text().contains("micromamba create --yes"), "{}", first.text());
    let second = run_with_installer(&squall, WORKING_INSTALLER, &FETCH_ARGS);
    assert_eq!((exit_code(&second), count_installer_calls(&squall)), (0, 1), "{}", second.text());
    assert!(!second.text().contains("micromamba"), "{}", second.text());
}

#[test]
fn a_failed_download_is_reported_with_its_cause() {
    let squall = Squall::new();
    for (script, cause) in [
        ("echo 'error libmamba Could not resolve host: conda.anaconda.org'; exit 1", "the network"),
        (
            "echo '└─ etcd =3.4.3 * does not exist (perhaps a typo)' >&2; exit 1",
            "does not have this release",
        ),
        ("echo 'write: No space left on device'; exit 1", "is full"),
        ("echo 'out of luck'; exit 1", "`micromamba` failed: out of luck"),
        (
            "seq 9; echo 'error libmamba Bad prefix'; echo 'critical libmamba Aborting.'; exit 1",
            "failed: error libmamba Bad prefix; critical libmamba Aborting.",
        ),
        ("mkdir -p $7/bin; touch $7/bin/other; chmod +x $7/bin/other", "does not contain `etcd`"),
    ] {
        let output = run_with_installer(&squall, script, &FETCH_ARGS);
        assert_eq!(exit_code(&output), 254, "{}", output.text());
        assert!(output.stderr.contains(cause), "{cause}: {}", output.text());
        assert!(output.stderr.contains("hint: ") || cause.contains("failed"), "{}", output.text());
        let _ = fs::remove_dir_all(squall.dir().join("cache"));
    }
}

#[test]
fn a_download_ends_with_the_budget_of_a_campaign() {
    let args = ["fuzz", "etcd", "--program", "conda:etcd=3.4.3", "--budget", "1s"];
    let output = run_with_installer(&Squall::new(), "exec sleep 60", &args);
    assert_eq!(exit_code(&output), 254, "{}", output.text());
    assert!(output.stderr.contains("the download within the budget"), "{}", output.text());
}

/// Mocks of Debian's programs. `etcd-server` has only a link to a binary in `etcd-tools`.
const DEBIAN_MOCKS: [(&str, &str); 3] = [
    ("apt-cache", r#"echo "$2 | 5:3.4.3-1 | http://mirror stable/main amd64 Packages""#),
    (
        "apt-get",
        r#"[ -z "$STALE" ] || { echo 'E: Failed to fetch x.deb  404  Not Found'; exit 100; }
        [ "${2#*=}" = 5:3.4.3-1 ] || { echo "E: Version '${2#*=}' was not found"; exit 100; }
        touch "${2%=*}.deb""#,
    ),
    (
        "dpkg",
        r#"case "$1 ${2##*/} $3" in
        -f*Version) echo 5:3.4.3-1 ;;
        -f*server*Depends) echo 'libc6 (>= 2), etcd-tools (= 5:3.4.3-1)' ;;
        "-x etcd-server"*) mkdir -p "$3/usr/bin"; ln -s tool "$3/usr/bin/etcd" ;;
        "-x etcd-tools"*) cd "$3/usr/bin"
            printf '#!/bin/sh\necho etcd Version: 3.4.3' > tool; chmod +x tool ;;
        esac"#,
    ),
];

#[test]
fn a_debian_package_is_fetched_by_its_upstream_version_with_its_companions() {
    let squall = Squall::new();
    let programs = squall.dir().join("programs");
    fs::create_dir_all(&programs).expect("a folder");
    for (name, script) in DEBIAN_MOCKS {
        fs::write(programs.join(name), format!("#!/bin/sh\n{script}")).expect("a script");
        fs::set_permissions(programs.join(name), fs::Permissions::from_mode(0o755))
            .expect("a mode");
    }
    let fetch = |version: &str, stale: &str| {
        let program = format!("--program=debian:etcd-server={version}");
        // The missing second program ends the command after the download.
        let args = ["run", "etcd", "--upgrade-from=/missing", &program];
        wait_for_output(spawn_with_installer(&squall, "", &args, &[("STALE", stale)]))
    };
    for (version, stale, hint) in [
        ("3.4.3", "1", "hint: run `apt-get update`"),
        ("3.5", "", "hint: available versions: 5:3.4.3-1"),
    ] {
        let output = fetch(version, stale);
        assert_eq!(exit_code(&output), 254, "{}", output.text());
        assert!(output.stderr.contains(hint), "{}", output.text());
    }
    let output = fetch("3.4.3", "");
    assert!(output.stderr.contains("download etcd-tools=5:3.4.3-1"), "{}", output.text());
    assert!(!output.stderr.contains("does not contain"), "{}", output.text());
}

#[test]
fn a_release_that_was_cut_short_is_fetched_again() {
    let squall = Squall::new();
    let half = format!("{WORKING_INSTALLER}\necho half > half; exec sleep 60");
    let mut child = spawn_with_installer(&squall, &half, &FETCH_ARGS, &[]);
    squall.wait_for("half a release", || count_installer_calls(&squall) == 1);
    child.kill().expect("it runs");
    child.wait().expect("it can be awaited");
    squall.wait_for("its package manager to end", || {
        !squall.processes().iter().any(|process| process.contains("sleep"))
    });
    let output = run_with_installer(&squall, WORKING_INSTALLER, &FETCH_ARGS);
    assert_eq!((exit_code(&output), count_installer_calls(&squall)), (0, 2), "{}", output.text());
    let halves = list_files(&squall.dir().join("cache"));
    assert!(!halves.iter().any(|file| file.ends_with("half")), "{halves:?}");
}

fn list_files(dir: &std::path::Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let below = |path: std::path::PathBuf| match path.is_dir() {
        true => list_files(&path),
        false => vec![path.display().to_string()],
    };
    entries.flat_map(below).collect()
}

#[test]
fn a_release_that_does_not_fit_is_stopped() {
    let squall = Squall::new();
    let large = "mkdir -p $7; while :; do head -c 200000000 /dev/zero >> $7/data; sleep 0.3; done";
    let child = spawn_with_installer(&squall, large, &FETCH_ARGS, &[("SQUALL_CACHE_GB", "1")]);
    let output = wait_for_output(child);
    assert_eq!(exit_code(&output), 254, "{}", output.text());
    assert!(output.stderr.contains("exceed the cache size limit of 1 GB"), "{}", output.text());
    assert!(output.stderr.contains("SQUALL_CACHE_GB=2"), "{}", output.text());
}

#[test]
fn a_dry_run_of_a_gate_downloads_nothing() {
    let squall = Squall::new();
    let checks = [
        "run = 'etcd'",
        "run = 'etcd --program conda:etcd=3.4.1'",
        "run = 'etcd'\nprogram = 'conda:etcd=3.4.2'\nagainst = 'conda:etcd=3.4.4'",
        "run = 'etcd --upgrade-from conda:etcd=3.4.5'\nmax_outage_ms = 900",
    ];
    let checks = checks.map(|check| format!("[[check]]\nname = 'x'\n{check}\n")).concat();
    fs::write(squall.dir().join("gate.toml"), format!("squall_gate = 1\n{checks}"))
        .expect("a file");
    let args = ["gate", "gate.toml", "--dry-run", "--program", "conda:etcd=3.4.3"];
    let output = run_with_installer(&squall, WORKING_INSTALLER, &args);
    assert_eq!((exit_code(&output), count_installer_calls(&squall)), (0, 0), "{}", output.text());
    let programs = output.stdout.lines().filter_map(|line| line.rsplit_once("conda:etcd=3.4."));
    let patches: String = programs.map(|(_, rest)| &rest[..1]).collect();
    assert_eq!(patches, "31243535", "{}", output.text());
}

#[test]
fn each_demo_shows_its_violation_without_a_network() {
    let squall = Squall::new();
    let listed = squall.run(&["demo"]);
    assert_eq!(exit_code(&listed), 0, "{}", listed.text());
    let names: Vec<&str> = listed
        .stdout
        .lines()
        .filter(|line| !line.starts_with(' ') && !line.starts_with("to run a demo:"))
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    assert!(names.len() >= 3, "{}", listed.text());
    for name in names {
        let offline = "echo 'Could not resolve host'; exit 1";
        let output = run_with_installer(&squall, offline, &["demo", name, "--recorded"]);
        assert_eq!(exit_code(&output), 0, "{name}: {}", output.text());
        for expected in ["INVALID", "not starting a cluster", "published: https://", "known bugs"] {
            assert!(output.text().contains(expected), "{name}: `{expected}`: {}", output.text());
        }
        assert!(!output.stdout.contains("vacuous:"), "{name}: {}", output.text());
        let version = name.rsplit('-').next().expect("a name ends with a version");
        let recorded_system = output.stdout.lines().nth(1).expect("the system's line");
        assert!(recorded_system.contains(version), "{name}: {}", output.text());
        let commands = output.stdout.split('`').filter_map(|it| it.strip_prefix("squall check "));
        let commands: Vec<&str> = commands.collect();
        assert_eq!(commands.len(), 2, "{name}: {}", output.text());
        for command in commands {
            let args: Vec<&str> = ["check"].into_iter().chain(command.split(' ')).collect();
            assert_eq!(exit_code(&squall.run(&args)), 1, "{command}");
        }
    }
}

#[test]
fn a_demo_without_its_release_explains_why_it_checks_a_recording() {
    let squall = Squall::new();
    let offline = "echo 'Could not resolve host: conda.anaconda.org'; exit 1";
    let output = run_with_installer(&squall, offline, &["demo", "postgres-12.3"]);
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    for expected in ["Could not resolve host", "not starting a cluster", "INVALID"] {
        assert!(output.text().contains(expected), "`{expected}`: {}", output.text());
    }
    let unknown = squall.run(&["demo", "postgres-12"]);
    assert_eq!(exit_code(&unknown), 254, "{}", unknown.text());
    assert!(unknown.stderr.contains("did you mean `postgres-12.3`?"), "{}", unknown.text());
}

#[test]
fn a_user_written_directory_can_be_run_as_a_demo() {
    let squall = Squall::new();
    let recorded = squall.run(&["demo", "etcd-3.4.3", "--recorded"]);
    assert_eq!(exit_code(&recorded), 0, "{}", recorded.text());
    let dir = squall.dir().join("results/demo-etcd-3.4.3");
    let own = squall.dir().join("own");
    fs::create_dir(&own).expect("a folder");
    fs::copy(dir.join("found.jsonl"), own.join("found.jsonl")).expect("a copy");
    let write = |text: &str| fs::write(own.join("gate.toml"), text).expect("a file");
    let check = "[[check]]\nname = \"x\"\nrun = \"etcd\"\nprogram = \"conda:etcd=3.4.3\"\nexpect = \"invalid\"\n";
    write(&format!("squall_gate = 1\n{check}"));
    let plain = squall.run(&["demo", "own"]);
    assert_eq!(exit_code(&plain), 254, "{}", plain.text());
    assert!(
        plain.stderr.contains("the `[demo]` table, which describes the demo, is missing"),
        "{}",
        plain.text()
    );
    let demo = "[demo]\nabout = \"Mine\"\nsource = \"here\"\ntakes = \"1 minute\"\nrecorded = \"found.jsonl\"\n";
    write(&format!("squall_gate = 1\n{demo}{check}"));
    let offline = "echo 'Could not resolve host'; exit 1";
    let output = run_with_installer(&squall, offline, &["demo", "own"]);
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    assert!(
        output.stdout.contains("Mine") && output.stdout.contains("published: here"),
        "{}",
        output.text()
    );
}
