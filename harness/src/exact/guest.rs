//! Implements the init process of the VM. It sets up the guest, pauses for the snapshot, and then
//! runs `squall run` with the job that the host supplies.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::mount::{self, MountFlags};
use serde::{Deserialize, Serialize};
use squall_nemeses::netlink::Netlink;
use tar::Builder;

use super::port;
use crate::codec;
use crate::supervise::spawn_unblocked;

/// Name of the `fw_cfg` file that holds the [`GuestJob`].
pub(super) const ORDERS: &str = "opt/squall/orders";

/// Name of the `fw_cfg` file that holds the branch number; 0 is the original recording.
pub(super) const BRANCH: &str = "opt/squall/branch";

/// Special branch number that ends the run at once and collects all of its files.
pub(super) const LOOK: u32 = u32::MAX;

/// Interval at which the guest reports its time and polls the branch number.
const TICK: Duration = Duration::from_millis(100);

/// Directory of the kernel modules to load, in file name order.
pub(super) const MODULES: &str = "/squall/modules";

/// Working directory of the run inside the guest.
const WORK: &str = "/job";

/// Prefixes of the status lines that the guest sends to the host.
pub(super) const READY: &str = "ready";
pub(super) const AT: &str = "at ";
pub(super) const LEFT: &str = "left ";
pub(super) const FAILED: &str = "failed ";

/// Node directories omitted from the results, because they are large and no checker reads them.
const LEFT_OUT: [&str; 2] = ["data", "disks"];

/// Name of the run's captured stdout and stderr in the result archive.
pub(super) const SAID: &str = "said.txt";

/// The Squall command to run inside the VM, with its inputs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Orders {
    /// Command-line arguments after `squall`.
    pub(crate) words: Vec<String>,
    /// The plan, passed on standard input.
    pub(crate) plan: String,
    /// Value of the `PATH` variable.
    pub(crate) path: String,
    /// Seed for the guest kernel's random number generator.
    pub(crate) seed: u64,
}

/// Runs the guest's init process. The second stage never returns; it stops the VM when done.
pub(crate) fn live(second: bool) -> Result<u8> {
    if !second {
        return begin_anew();
    }
    let done = get_ready().and_then(|()| {
        port::say(READY);
        port::stop();
        work()
    });
    if let Err(error) = done {
        port::say(&format!("{FAILED}{}", format!("{error:#}").replace('\n', " ")));
    }
    loop {
        port::stop();
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// Bind-mounts the root over itself and re-executes init there. Sandboxes must be able to move the
/// root mount, which the initial rootfs does not allow.
fn begin_anew() -> Result<u8> {
    fs::create_dir_all("/new").context("cannot create /new")?;
    mount::mount_bind_recursive("/", "/new")
        .context("cannot bind-mount the root file system on /new")?;
    std::env::set_current_dir("/new").context("cannot change to the new root directory")?;
    mount::mount_move(".", "/").context("cannot move the new root mount to /")?;
    rustix::process::chroot(".").context("cannot chroot into the new root directory")?;
    Err(Command::new("/init").args(["__exact", "second"]).exec()).context("cannot re-execute /init")
}

fn get_ready() -> Result<()> {
    let flags = MountFlags::empty();
    for (kind, place, options) in [
        ("proc", "/proc", c""),
        ("sysfs", "/sys", c""),
        ("devtmpfs", "/dev", c""),
        ("devpts", "/dev/pts", c""),
        ("tmpfs", "/dev/shm", c"mode=1777"),
        ("tmpfs", WORK, c""),
        ("cgroup2", "/sys/fs/cgroup", c""),
    ] {
        fs::create_dir_all(place).with_context(|| format!("cannot create {place}"))?;
        mount::mount(kind, place, kind, flags, Some(options))
            .with_context(|| format!("cannot mount {place}"))?;
    }
    port::open().context("cannot access the VM's I/O ports")?;
    let mut modules: Vec<PathBuf> = fs::read_dir(MODULES)
        .context("cannot list the kernel modules")?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<std::io::Result<_>>()
        .context("cannot list the kernel modules")?;
    modules.sort();
    for module in modules {
        // A module that fails to load is not fatal: a fault that needs it reports the problem.
        let file =
            File::open(&module).with_context(|| format!("cannot open {}", module.display()))?;
        if let Err(error) = port::load(&file) {
            port::say(&format!("cannot load the kernel module {}: {error}", module.display()));
        }
        fs::remove_file(&module).with_context(|| format!("cannot remove {}", module.display()))?;
    }
    let mut netlink = Netlink::open().context("cannot open a netlink socket")?;
    let loopback = netlink.index("lo").context("cannot find the loopback interface")?;
    netlink.set_link(loopback, true).context("cannot bring up the loopback interface")?;
    // Run the program once, so that the cost of its first start is paid before the snapshot.
    Command::new("/init")
        .arg("--version")
        .stdout(Stdio::null())
        .status()
        .context("cannot start Squall in the VM")?;
    Ok(())
}

/// Runs the job and sends its results to the host. Executes after the snapshot, once per run.
fn work() -> Result<()> {
    let orders = port::file(ORDERS).context("the VM was started without run parameters")?;
    let orders: Orders = codec::from_bytes(&orders).context("cannot read the run parameters")?;
    port::mix(orders.seed).context("cannot seed the kernel's random number generator")?;
    let said = File::create("/tmp/said").context("cannot create the output file of the run")?;
    let mut command = Command::new("/init");
    command
        .args(&orders.words)
        .current_dir(WORK)
        .env_clear()
        .envs([("PATH", &*orders.path), ("HOME", "/root"), ("LANG", "C.UTF-8")])
        .stdin(Stdio::piped())
        .stdout(said.try_clone().context("cannot redirect the run's output to its output file")?)
        .stderr(said);
    let mut run = spawn_unblocked(&mut command).context("cannot start the run")?;
    let mut stdin =
        run.stdin.take().context("cannot open the standard input of the run's process")?;
    stdin.write_all(orders.plan.as_bytes()).context("cannot send the plan to the run's process")?;
    drop(stdin);
    let began = Instant::now();
    let mut shakes = 0;
    while run.try_wait().context("cannot wait for the run to finish")?.is_none() {
        port::say(&format!("{AT}{}", now_ms()));
        match branch() {
            0 => {}
            LOOK => return leave(began, &[]),
            number => shake(number, &mut shakes),
        }
        std::thread::sleep(TICK);
    }
    leave(began, &LEFT_OUT)
}

fn branch() -> u32 {
    let number = port::file(BRANCH).and_then(|number| String::from_utf8(number).ok()?.parse().ok());
    number.unwrap_or_default()
}

/// Spins for up to 15 ms, depending on the branch and the call count, so that each branch is
/// scheduled differently.
fn shake(branch: u32, shakes: &mut u32) {
    if *shakes == 0 {
        // Ignore errors: the branch diverges even without reseeding.
        let _ = port::mix(branch.into());
    }
    *shakes += 1;
    let hash = (u64::from(branch) << 32 | u64::from(*shakes)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let until = Instant::now() + Duration::from_micros((hash >> 32) % 15_000);
    while Instant::now() < until {
        std::hint::spin_loop();
    }
}

/// Returns the monotonic clock, which histories also use, in milliseconds.
fn now_ms() -> i64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    now.tv_sec * 1_000 + now.tv_nsec / 1_000_000
}

/// Sends the run's result files to the host, omitting directories named in `excluded`.
fn leave(began: Instant, left_out: &[&str]) -> Result<()> {
    let left = archive(left_out).context("cannot collect the run's result files")?;
    let took_ms = began.elapsed().as_millis();
    // The host reads the archive from guest memory once the VM has stopped.
    port::say(&format!("{LEFT}{took_ms} {} {}", left.as_ptr().addr(), left.len()));
    port::stop();
    drop(left);
    Ok(())
}

/// Returns a tar archive of the run directory and the run's output.
fn archive(left_out: &[&str]) -> Result<Vec<u8>> {
    let mut archive = Builder::new(Vec::new());
    archive.follow_symlinks(false);
    archive
        .append_path_with_name("/tmp/said", SAID)
        .context("cannot add the run's output to the archive")?;
    let results = Path::new(WORK).join("results");
    let run = fs::read_link(results.join("latest")).map(|name| results.join(name));
    if let Ok(run) = run {
        add(&mut archive, &run, Path::new("run"), left_out)?;
    }
    archive.into_inner().context("cannot finish the archive")
}

fn add(
    archive: &mut Builder<Vec<u8>>,
    folder: &Path,
    below: &Path,
    left_out: &[&str],
) -> Result<()> {
    let mut paths: Vec<PathBuf> = fs::read_dir(folder)
        .and_then(|entries| entries.map(|entry| entry.map(|entry| entry.path())).collect())
        .with_context(|| format!("cannot list {}", folder.display()))?;
    paths.sort();
    for path in paths {
        let name = path.file_name().unwrap_or_default();
        let data = fs::symlink_metadata(&path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        if data.is_dir() && !left_out.iter().any(|left_out| name == *left_out) {
            add(archive, &path, &below.join(name), left_out)?;
        } else if data.is_file() {
            archive
                .append_path_with_name(&path, below.join(name))
                .with_context(|| format!("cannot add {} to the archive", path.display()))?;
        }
    }
    Ok(())
}
