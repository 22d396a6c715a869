//! A test fixture that mounts one FUSE disk in a private mount namespace and can cut its power.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::mount::{MountPropagationFlags, mount_change};
use rustix::thread::{UnshareFlags, unshare_unsafe};
use squall_nemeses::disk::{
    self, DurabilityRules, FuseServerHandle, PowerCut, PowerCutLoss, SimulatedDisk, WriteCaching,
};

use crate::requirements::skip;

/// Timeout that is generous enough for a loaded host. No measurement depends on it.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// A simulated machine with one mounted FUSE disk.
pub(crate) struct DiskFixture {
    pub(crate) disk: SimulatedDisk,
    pub(crate) mount: PathBuf,
    pub(crate) mirror: PathBuf,
    server: Option<FuseServerHandle>,
    caching: WriteCaching,
    _dir: tempfile::TempDir,
}

/// Runs `test` with a mounted disk, on a thread with its own mount namespace.
/// Skips the test if FUSE or the namespace is unavailable.
pub(crate) fn with_disk(
    rules: DurabilityRules,
    caching: WriteCaching,
    test: impl FnOnce(&mut DiskFixture) + Send + 'static,
) {
    let name = std::thread::current().name().unwrap_or("a test").to_owned();
    if !nix::unistd::geteuid().is_root() {
        return rerun_in_user_namespace(&name);
    }
    let done = std::thread::spawn(move || {
        if let Err(why) = unshare_mounts() {
            return skip(&name, &format!("no disk can be mounted: {why}"));
        }
        let mut machine = DiskFixture::new(rules, caching);
        test(&mut machine);
        machine.detach();
    });
    if let Err(panic) = done.join() {
        std::panic::resume_unwind(panic);
    }
}

/// Runs the whole test once more in a user namespace, where an ordinary user may mount.
fn rerun_in_user_namespace(name: &str) {
    thread_local!(static HAS_RERUN: Cell<bool> = const { Cell::new(false) });
    if HAS_RERUN.replace(true) {
        return;
    }
    let output = Command::new("unshare")
        .arg("--map-root-user")
        .arg(std::env::current_exe().unwrap())
        .args(["--include-ignored", "--exact", name])
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    match &*String::from_utf8_lossy(&output.stdout) {
        "" => skip(name, "no user namespace can be made"),
        said => assert!(output.status.success() && said.contains(" 1 passed"), "{said}"),
    }
}

#[allow(unsafe_code, reason = "rustix marks every unshare(2) unsafe, for the sake of CLONE_FILES")]
fn unshare_mounts() -> Result<(), String> {
    disk::open_device().map_err(|error| error.to_string())?;
    // SAFETY: `NEWNS` does not unshare the descriptor table, so no thread loses a descriptor.
    unsafe { unshare_unsafe(UnshareFlags::NEWNS) }.map_err(|error| format!("unshare: {error}"))?;
    mount_change("/", MountPropagationFlags::REC | MountPropagationFlags::PRIVATE)
        .map_err(|error| format!("make mounts private: {error}"))
}

impl DiskFixture {
    fn new(rules: DurabilityRules, caching: WriteCaching) -> DiskFixture {
        let dir = tempfile::tempdir().unwrap();
        let (mount, mirror) = (dir.path().join("mount"), dir.path().join("mirror"));
        std::fs::create_dir(&mount).unwrap();
        let disk = SimulatedDisk::open(&dir.path().join("objects"), &mirror, rules).unwrap();
        let mut machine = DiskFixture { disk, mount, mirror, server: None, caching, _dir: dir };
        machine.attach();
        machine
    }

    fn attach(&mut self) {
        let device = disk::open_device().unwrap();
        disk::mount(&device, &self.mount).unwrap();
        self.server = Some(self.disk.serve(device, self.caching).unwrap());
    }

    fn detach(&mut self) {
        disk::unmount(&self.mount).unwrap();
        self.server.take().unwrap().join().unwrap();
    }

    /// Cuts the power and remounts the disk. Every process that used the disk must have exited.
    pub(crate) fn cut_power(&mut self, cut: PowerCut) -> PowerCutLoss {
        let lost = self.disk.cut_power(cut).unwrap();
        self.detach();
        self.attach();
        lost
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.mount.join(name)
    }

    /// Starts the Python source `program` with the mount point as its working directory.
    pub(crate) fn spawn_python(&self, program: &str) -> Child {
        let mut command = Command::new("python3");
        command
            .arg("-c")
            .arg(program)
            .current_dir(&self.mount)
            .stdout(Stdio::piped())
            .stdin(Stdio::piped());
        command.spawn().expect("the tests need `python3` in PATH")
    }
}

pub(crate) fn read(path: &Path) -> Vec<u8> {
    std::fs::read(path).unwrap()
}
