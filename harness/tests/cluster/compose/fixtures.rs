//! Builds images from the programs of this machine, and runs a Docker engine of the test's own.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::common::images::{host_architecture, save_docker_archive};
use crate::common::{
    CapturedOutput, Squall, check_installed, disks_or_skip, exit_code, report_missing_package,
    root_or_rerun, wait_for_output,
};

fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/compose").join(name)
}

/// Returns the standard output of a command that must succeed.
fn output_of(command: &mut Command) -> Vec<u8> {
    let output = command.stdin(Stdio::null()).output().expect("the program can be started");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// Returns a fixture on a machine that can run images with several users.
pub(super) fn images_or_skip() -> Option<Squall> {
    let squall = disks_or_skip()?;
    if !squall.run(&["__probe", "other-users"]).stdout.contains("\"works\"") {
        report_missing_package("uidmap");
        return None;
    }
    check_installed("busybox", "busybox-static").then_some(squall)
}

/// Writes the archive `name` with BusyBox, the `paths` of this machine and the directory `image`.
pub(super) fn build_image(squall: &Squall, name: &str, paths: &[&str], config: &Value) {
    let mut script = Command::new(data("root-file-system.sh"));
    let layer = output_of(script.arg(squall.dir().join("image")).args(paths));
    let archive = squall.dir().join(name);
    save_docker_archive(&archive, &[layer], host_architecture(), config, <[u8]>::to_vec);
}

/// Runs Squall with a cache of its own. `DOCKER_HOST` names the test's engine, or nothing.
pub(super) fn run(squall: &Squall, args: &[&str]) -> CapturedOutput {
    let env = environment(squall.dir());
    let env: Vec<(&str, &str)> = env.iter().map(|(name, value)| (*name, &**value)).collect();
    wait_for_output(squall.spawn_with_env(args, &env))
}

/// Runs Squall, checks its exit code, and returns its output.
pub(super) fn assert_exits(squall: &Squall, code: i32, args: &[&str]) -> String {
    let output = run(squall, args);
    assert_eq!(exit_code(&output), code, "{args:?}: {}", output.text());
    output.text()
}

/// Replaces text in the generated cluster file, as its user would.
pub(super) fn edit_cluster_file(squall: &Squall, from: &str, to: &str) {
    let path = squall.dir().join("squall.toml");
    let text = fs::read_to_string(&path).expect("`squall init` has written the file");
    assert_eq!(text.matches(from).count(), 1, "{from} in {text}");
    fs::write(path, text.replace(from, to)).expect("a file of the test");
}

fn compose_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/stores/compose/bin")
}

fn environment(dir: &Path) -> [(&'static str, String); 5] {
    let path = std::env::var("PATH").unwrap_or_default();
    [
        ("PATH", format!("{}:{path}", compose_dir().display())),
        ("DOCKER_HOST", format!("unix://{}/engine/docker.sock", dir.display())),
        ("DOCKER_CONFIG", format!("{}/engine/client", dir.display())),
        ("SQUALL_CACHE", format!("{}/cache", dir.display())),
        ("FROM_CALLER", "a password".into()),
    ]
}

/// A Compose project from `tests/data/compose`, with a Docker engine that ends with it.
pub(super) struct ComposeFixture {
    pub(super) squall: Squall,
    engine: Child,
}

impl ComposeFixture {
    /// `programs` are those that the project needs, each with its package.
    pub(super) fn start_or_skip(name: &str, programs: &[(&str, &str)]) -> Option<ComposeFixture> {
        let squall = images_or_skip()?;
        root_or_rerun("a Docker engine")?;
        check_installed("dockerd", "docker.io").then_some(())?;
        let missing = programs.iter().find(|(program, _)| !Path::new(program).exists());
        let compose = (!compose_dir().exists()).then_some("docker-compose");
        if let Some(package) = missing.map(|it| it.1).or(compose) {
            report_missing_package(package);
            return None;
        }
        output_of(Command::new("cp").arg("-R").arg(data(name).join(".")).arg(squall.dir()));
        let dir = squall.dir().join("engine");
        fs::create_dir(&dir).expect("a directory of the test");
        let log = fs::File::create(dir.join("log")).expect("a file of the test");
        let mut script = Command::new(data("engine.sh"));
        let engine =
            script.arg(&dir).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log).spawn();
        let fixture = ComposeFixture { squall, engine: engine.expect("the script can be started") };
        fixture.squall.wait_for("the Docker engine", || {
            let log = fs::read_to_string(dir.join("log")).unwrap_or_default();
            assert!(!log.contains("failed to start daemon"), "{log}");
            log.contains("API listen on")
        });
        Some(fixture)
    }

    /// Runs a program, such as `docker`, against the test's engine, and returns its output.
    pub(super) fn docker(&self, words: &[&str]) -> String {
        let mut command = Command::new(words[0]);
        command
            .args(&words[1..])
            .envs(environment(self.squall.dir()))
            .current_dir(self.squall.dir());
        String::from_utf8_lossy(&output_of(&mut command)).into_owned()
    }

    /// Builds an image as [`build_image`] does, and gives it to the engine as `name`.
    pub(super) fn add_image(&self, name: &str, paths: &[&str], config: &Value) {
        build_image(&self.squall, "image.tar", paths, config);
        self.docker(&["docker", "load", "--input", "image.tar"]);
        self.docker(&["docker", "tag", "mystore:dev", name]);
        fs::remove_file(self.squall.dir().join("image.tar")).expect("a file of the test");
    }
}

impl Drop for ComposeFixture {
    fn drop(&mut self) {
        // This closes the script's standard input first.
        let _ = self.engine.wait();
    }
}
