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
use squall_nemeses::netlink::NetlinkSocket;
use tar::Builder;

use super::placeholders::{OPENED_LIST, PlaceholderWatch, encode_paths};
use super::port;
use crate::host::supervise::spawn_unblocked;
use crate::support::codec;

/// Name of the `fw_cfg` file that holds the [`GuestJob`].
pub(super) const JOB_FILE: &str = "opt/squall/orders";

/// Name of the QEMU `fw_cfg` file through which the host passes the divergence seed, also called
/// the branch number. Each non-zero seed makes the run diverge from its recording in a different
/// way; 0 leaves it unchanged.
pub(super) const BRANCH_FILE: &str = "opt/squall/branch";

/// Value in [`BRANCH_FILE`] that tells the guest to end the run at once and send all of its files
/// to the host.
pub(super) const COLLECT_BRANCH: u32 = u32::MAX;

/// How often the guest reports its time to the host, and checks whether the host wants the run to
/// diverge or end.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Directory of the kernel modules to load, in file name order.
pub(super) const MODULES_DIR: &str = "/squall/modules";

/// Working directory of the run inside the guest.
const WORK_DIR: &str = "/job";

/// Status line with which the guest tells the host that it is set up.
pub(super) const STATUS_READY: &str = "ready";
pub(super) const STATUS_TIME: &str = "at ";
pub(super) const STATUS_DONE: &str = "left ";
pub(super) const STATUS_FAILED: &str = "failed ";

/// Node directories omitted from the results, because they are large and no checker reads them.
const EXCLUDED_DIRS: [&str; 2] = ["data", "disks"];

/// Name of the run's captured stdout and stderr in the result archive.
pub(super) const OUTPUT_FILE: &str = "said.txt";

/// The Squall command to run inside the VM, with its inputs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GuestJob {
    /// Arguments of the `squall` command to run in the VM, without the program name.
    pub(crate) words: Vec<String>,
    /// The plan, passed on standard input.
    pub(crate) plan: String,
    /// Value of the `PATH` variable.
    pub(crate) path: String,
    /// Seed for the guest kernel's random number generator.
    pub(crate) seed: u64,
}

/// Runs the guest's init process. The second stage never returns; it stops the VM when done.
pub(crate) fn run_init(is_second_stage: bool) -> Result<u8> {
    if !is_second_stage {
        return remount_root_and_reexec();
    }
    let done = set_up_guest().and_then(|()| {
        let placeholders = PlaceholderWatch::in_guest()?;
        port::send_status_to_host(STATUS_READY);
        port::stop_vm();
        run_job(placeholders)
    });
    if let Err(error) = done {
        port::send_status_to_host(&format!(
            "{STATUS_FAILED}{}",
            format!("{error:#}").replace('\n', " ")
        ));
    }
    loop {
        port::stop_vm();
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// Bind-mounts the root over itself and re-executes init there. Sandboxes must be able to move the
/// root mount, which the initial rootfs does not allow.
fn remount_root_and_reexec() -> Result<u8> {
    fs::create_dir_all("/new").context("cannot create /new")?;
    mount::mount_bind_recursive("/", "/new")
        .context("cannot bind-mount the root file system on /new")?;
    std::env::set_current_dir("/new").context("cannot change to the new root directory")?;
    mount::mount_move(".", "/").context("cannot move the new root mount to /")?;
    rustix::process::chroot(".").context("cannot chroot into the new root directory")?;
    Err(Command::new("/init").args(["__exact", "second"]).exec()).context("cannot re-execute /init")
}

fn set_up_guest() -> Result<()> {
    let flags = MountFlags::empty();
    for (kind, mount_point, options) in [
        ("proc", "/proc", c""),
        ("sysfs", "/sys", c""),
        ("devtmpfs", "/dev", c""),
        ("devpts", "/dev/pts", c""),
        ("tmpfs", "/dev/shm", c"mode=1777"),
        ("tmpfs", WORK_DIR, c""),
        ("cgroup2", "/sys/fs/cgroup", c""),
    ] {
        fs::create_dir_all(mount_point).with_context(|| format!("cannot create {mount_point}"))?;
        mount::mount(kind, mount_point, kind, flags, Some(options))
            .with_context(|| format!("cannot mount {mount_point}"))?;
    }
    port::open().context("cannot access the VM's I/O ports")?;
    let mut modules: Vec<PathBuf> = fs::read_dir(MODULES_DIR)
        .context("cannot list the kernel modules")?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<std::io::Result<_>>()
        .context("cannot list the kernel modules")?;
    modules.sort();
    for module in modules {
        // A module that fails to load is not fatal: a fault that needs it reports the problem.
        let file =
            File::open(&module).with_context(|| format!("cannot open {}", module.display()))?;
        if let Err(error) = port::load_kernel_module(&file) {
            port::send_status_to_host(&format!(
                "cannot load the kernel module {}: {error}",
                module.display()
            ));
        }
        fs::remove_file(&module).with_context(|| format!("cannot remove {}", module.display()))?;
    }
    let mut netlink = NetlinkSocket::open().context("cannot open a netlink socket")?;
    let loopback = netlink.interface_index("lo").context("cannot find the loopback interface")?;
    netlink.set_link(loopback, true).context("cannot bring up the loopback interface")?;
    // Run the program once, so that the cost of its first start is paid before the snapshot.
    Command::new("/init")
        .arg("--version")
        .stdout(Stdio::null())
        .status()
        .context("cannot start Squall in the VM")?;
    Ok(())
}

/// Runs the Squall command that the host passed to the VM, and sends back its results. The VM
/// snapshot is taken just before this call, so every run starts here.
fn run_job(mut placeholders: PlaceholderWatch) -> Result<()> {
    let job =
        port::read_fw_cfg_file(JOB_FILE).context("the VM was started without run parameters")?;
    let job: GuestJob = codec::from_bytes(&job).context("cannot read the run parameters")?;
    port::reseed_kernel_rng(job.seed)
        .context("cannot seed the kernel's random number generator")?;
    let output = File::create("/tmp/said").context("cannot create the output file of the run")?;
    let mut command = Command::new("/init");
    command
        .args(&job.words)
        .current_dir(WORK_DIR)
        .env_clear()
        .envs([("PATH", &*job.path), ("HOME", "/root"), ("LANG", "C.UTF-8")])
        .stdin(Stdio::piped())
        .stdout(output.try_clone().context("cannot redirect the run's output to its output file")?)
        .stderr(output);
    let mut run = spawn_unblocked(&mut command).context("cannot start the run")?;
    let mut stdin =
        run.stdin.take().context("cannot open the standard input of the run's process")?;
    stdin.write_all(job.plan.as_bytes()).context("cannot send the plan to the run's process")?;
    drop(stdin);
    let started = Instant::now();
    let mut n_perturbations = 0;
    loop {
        let has_ended = run.try_wait().context("cannot wait for the run to finish")?.is_some();
        let opened = placeholders.take_opened();
        if !opened.is_empty() {
            return send_results_to_host(started, archive_opened_placeholders(&opened));
        }
        if has_ended {
            return send_results_to_host(started, archive_results(&EXCLUDED_DIRS));
        }
        port::send_status_to_host(&format!("{STATUS_TIME}{}", now_ms()));
        match read_divergence_seed() {
            0 => {}
            COLLECT_BRANCH => return send_results_to_host(started, archive_results(&[])),
            number => perturb_thread_schedule(number, &mut n_perturbations),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn read_divergence_seed() -> u32 {
    let number = port::read_fw_cfg_file(BRANCH_FILE)
        .and_then(|number| String::from_utf8(number).ok()?.parse().ok());
    number.unwrap_or_default()
}

/// Busy-waits for a pseudo-random time of up to 15 ms, so that threads are scheduled differently
/// than in the recorded run. The time depends on `divergence_seed` and the number of calls so far.
fn perturb_thread_schedule(divergence_seed: u32, n_perturbations: &mut u32) {
    if *n_perturbations == 0 {
        // Ignore errors: the branch diverges even without reseeding.
        let _ = port::reseed_kernel_rng(divergence_seed.into());
    }
    *n_perturbations += 1;
    let hash = (u64::from(divergence_seed) << 32 | u64::from(*n_perturbations))
        .wrapping_mul(0x9e37_79b9_7f4a_7c15);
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

/// Sends a tar archive of the run's results to the host.
fn send_results_to_host(run_started: Instant, archive: Result<Vec<u8>>) -> Result<()> {
    let results = archive.context("cannot collect the run's result files")?;
    let took_ms = run_started.elapsed().as_millis();
    // The host reads the archive from guest memory once the VM has stopped.
    port::send_status_to_host(&format!(
        "{STATUS_DONE}{took_ms} {} {}",
        results.as_ptr().addr(),
        results.len()
    ));
    port::stop_vm();
    drop(results);
    Ok(())
}

fn archive_opened_placeholders(opened: &[PathBuf]) -> Result<Vec<u8>> {
    let (list, mut header) = (encode_paths(opened), tar::Header::new_ustar());
    header.set_size(list.len() as u64);
    let mut archive = Builder::new(Vec::new());
    archive.append_data(&mut header, Path::new("run").join(OPENED_LIST), &list[..])?;
    Ok(archive.into_inner()?)
}

/// Returns a tar archive of the run directory and the run's output.
fn archive_results(excluded: &[&str]) -> Result<Vec<u8>> {
    let mut archive = Builder::new(Vec::new());
    archive.follow_symlinks(false);
    archive
        .append_path_with_name("/tmp/said", OUTPUT_FILE)
        .context("cannot add the run's output to the archive")?;
    let results = Path::new(WORK_DIR).join("results");
    let run = fs::read_link(results.join("latest")).map(|name| results.join(name));
    if let Ok(run) = run {
        append_dir(&mut archive, &run, Path::new("run"), excluded)?;
    }
    archive.into_inner().context("cannot finish the archive")
}

fn append_dir(
    archive: &mut Builder<Vec<u8>>,
    dir: &Path,
    archive_dir: &Path,
    excluded: &[&str],
) -> Result<()> {
    let mut paths: Vec<PathBuf> = fs::read_dir(dir)
        .and_then(|entries| entries.map(|entry| entry.map(|entry| entry.path())).collect())
        .with_context(|| format!("cannot list {}", dir.display()))?;
    paths.sort();
    for path in paths {
        let name = path.file_name().unwrap_or_default();
        let metadata = fs::symlink_metadata(&path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        if metadata.is_dir() && !excluded.iter().any(|excluded| name == *excluded) {
            append_dir(archive, &path, &archive_dir.join(name), excluded)?;
        } else if metadata.is_file() {
            archive
                .append_path_with_name(&path, archive_dir.join(name))
                .with_context(|| format!("cannot add {} to the archive", path.display()))?;
        }
    }
    Ok(())
}
