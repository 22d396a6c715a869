//! The inside of the emulated machine: its first process, which gets ready, is saved, and then runs
//! `squall run` as it was told.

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

/// The file with the [`Orders`], as QEMU names it.
pub(super) const ORDERS: &str = "opt/squall/orders";

/// The number of the future that follows a saved moment: 0 for the one that was recorded.
pub(super) const BRANCH: &str = "opt/squall/branch";

/// The branch in which nothing goes on: all files of the run are collected at that moment.
pub(super) const LOOK: u32 = u32::MAX;

/// How often the inside says where it is, and looks which branch this is.
const TICK: Duration = Duration::from_millis(100);

/// Folder of the modules that are loaded, in the order of their names.
pub(super) const MODULES: &str = "/squall/modules";

/// Where the run happens.
const WORK: &str = "/job";

/// Words by which the inside tells the outside where it is.
pub(super) const READY: &str = "ready";
pub(super) const AT: &str = "at ";
pub(super) const LEFT: &str = "left ";
pub(super) const FAILED: &str = "failed ";

/// Nodes' data and disks stay inside: they are large, and no judge reads them.
const LEFT_OUT: [&str; 2] = ["data", "disks"];

/// What the run said, in the archive of what it left.
pub(super) const SAID: &str = "said.txt";

/// What is to be done inside.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Orders {
    /// Words after `squall`.
    pub(crate) words: Vec<String>,
    /// What it reads from its standard input: a plan.
    pub(crate) plan: String,
    /// `PATH`.
    pub(crate) path: String,
    /// Where the kernel's random numbers begin.
    pub(crate) seed: u64,
}

/// Never returns: the machine is stopped when all is done.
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

/// The first root of a machine cannot be left or moved, which sandboxes need. So it is mounted on
/// itself, and all begins anew there.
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
        // What cannot be loaded is missing for some fault, which then says so.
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
    // The first start of a program costs most, and is in the saved state then.
    Command::new("/init")
        .arg("--version")
        .stdout(Stdio::null())
        .status()
        .context("cannot start Squall in the VM")?;
    Ok(())
}

/// The part that comes after the saved state, once for each run.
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

/// Keeps the processor busy for some milliseconds, others for each branch and each time: so every
/// branch goes another way.
fn shake(branch: u32, shakes: &mut u32) {
    if *shakes == 0 {
        // Without it the branch still goes another way.
        let _ = port::mix(branch.into());
    }
    *shakes += 1;
    let hash = (u64::from(branch) << 32 | u64::from(*shakes)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let until = Instant::now() + Duration::from_micros((hash >> 32) % 15_000);
    while Instant::now() < until {
        std::hint::spin_loop();
    }
}

/// The clock of histories, in milliseconds.
fn now_ms() -> i64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    now.tv_sec * 1_000 + now.tv_nsec / 1_000_000
}

/// Hands all that the run left to the outside, without these folders of the nodes.
fn leave(began: Instant, left_out: &[&str]) -> Result<()> {
    let left = archive(left_out).context("cannot collect the run's result files")?;
    let took_ms = began.elapsed().as_millis();
    // The outside reads it from our memory, as soon as the machine stands.
    port::say(&format!("{LEFT}{took_ms} {} {}", left.as_ptr().addr(), left.len()));
    port::stop();
    drop(left);
    Ok(())
}

/// The folder of the run, and what it said, as one archive.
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
