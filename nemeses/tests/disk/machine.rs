//! A test fixture that mounts one FUSE disk in a private mount namespace and can cut its power.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::mount::{MountPropagationFlags, mount_change};
use rustix::thread::{UnshareFlags, unshare_unsafe};
use squall_nemeses::disk::{self, Caching, Cut, Disk, Lost, Rules, Served};

use crate::requirements::skip;

/// Timeout that is generous enough for a loaded host. No measurement depends on it.
pub(crate) const BOUND: Duration = Duration::from_secs(20);

/// A simulated machine with one mounted FUSE disk.
pub(crate) struct Machine {
    pub(crate) disk: Disk,
    pub(crate) mount: PathBuf,
    pub(crate) mirror: PathBuf,
    served: Option<Served>,
    caching: Caching,
    _folder: tempfile::TempDir,
}

/// Runs `test` with a mounted disk, on a thread with its own mount namespace.
/// Skips the test if FUSE or the namespace is unavailable.
pub(crate) fn with_machine(
    rules: Rules,
    caching: Caching,
    test: impl FnOnce(&mut Machine) + Send + 'static,
) {
    let name = std::thread::current().name().unwrap_or("a test").to_owned();
    let done = std::thread::spawn(move || {
        if let Err(why) = own_mounts() {
            return skip(&name, &format!("no disk can be mounted: {why}"));
        }
        let mut machine = Machine::new(rules, caching);
        test(&mut machine);
        machine.detach();
    });
    if let Err(panic) = done.join() {
        std::panic::resume_unwind(panic);
    }
}

#[allow(unsafe_code, reason = "rustix marks every unshare(2) unsafe, for the sake of CLONE_FILES")]
fn own_mounts() -> Result<(), String> {
    disk::open_device().map_err(|error| error.to_string())?;
    // SAFETY: `NEWNS` does not unshare the descriptor table, so no thread loses a descriptor.
    unsafe { unshare_unsafe(UnshareFlags::NEWNS) }.map_err(|error| format!("unshare: {error}"))?;
    mount_change("/", MountPropagationFlags::REC | MountPropagationFlags::PRIVATE)
        .map_err(|error| format!("make mounts private: {error}"))
}

impl Machine {
    fn new(rules: Rules, caching: Caching) -> Machine {
        let folder = tempfile::tempdir().unwrap();
        let (mount, mirror) = (folder.path().join("mount"), folder.path().join("mirror"));
        std::fs::create_dir(&mount).unwrap();
        let disk = Disk::open(&folder.path().join("objects"), &mirror, rules).unwrap();
        let mut machine = Machine { disk, mount, mirror, served: None, caching, _folder: folder };
        machine.attach();
        machine
    }

    fn attach(&mut self) {
        let device = disk::open_device().unwrap();
        disk::mount(&device, &self.mount).unwrap();
        self.served = Some(self.disk.serve(device, self.caching).unwrap());
    }

    fn detach(&mut self) {
        disk::unmount(&self.mount).unwrap();
        self.served.take().unwrap().join().unwrap();
    }

    /// Cuts the power and remounts the disk. Every process that used the disk must have exited.
    pub(crate) fn cut_power(&mut self, cut: Cut) -> Lost {
        let lost = self.disk.cut_power(cut).unwrap();
        self.detach();
        self.attach();
        lost
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.mount.join(name)
    }

    /// Starts the Python source `program` with the mount point as its working directory.
    pub(crate) fn python(&self, program: &str) -> Child {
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
