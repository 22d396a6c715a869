//! Runs tests in User Mode Linux (Debian package `user-mode-linux`), a kernel that is an ordinary
//! process and uses the host's file system, read-only, as its root.
//!
//! It needs no root, no KVM and no disk image. A test boots it with its own binary as init. The
//! kernel
//! passes everything after `--` to init as arguments, and `NAME=value` as environment variables.

use std::fs::{self, File};
use std::io::Read;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use nix::mount::{MsFlags, mount};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

/// Environment variable that tells the test binary that it runs as init.
const INIT_ENV: &str = "SQUALL_UML_INIT";
/// A boot takes two seconds and the suite half a minute; a loaded host may need many times that.
const TIMEOUT: Duration = Duration::from_secs(300);
const MODULES_DIR: &str = "/usr/lib/uml/modules";

/// Returns whether this process is the init of a User Mode Linux kernel.
pub(crate) fn is_init() -> bool {
    std::env::var_os(INIT_ENV).is_some()
}

/// Returns the path of `linux.uml`, if it is installed.
pub(crate) fn find_kernel() -> Option<PathBuf> {
    let found = squall_nemeses::program_directories();
    found.iter().map(|dir| dir.join("linux.uml")).find(|path| path.is_file())
}

/// Boots `kernel` with this binary as init to run `test`. Returns the console output up to
/// power-off.
pub(crate) fn boot(kernel: &Path, test: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let init = std::env::current_exe().unwrap();
    let mut child = Command::new(kernel)
        .args(["mem=512M", "rootfstype=hostfs", "rootflags=/", "ro", "quiet", "panic=-1"])
        .args(["con=null", "con0=fd:0,fd:1"])
        .arg(format!("uml_dir={}", dir.path().display()))
        .arg(format!("init={}", init.display()))
        .arg(format!("{INIT_ENV}=1"))
        .args(["--", "--ignored", "--exact", test, "--nocapture", "--test-threads=1"])
        // The guest's memory is a file in `TMPDIR`, which should not be on a disk.
        .env("TMPDIR", "/dev/shm")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .unwrap();
    let text = read_console(&mut child);
    // Kill any helper processes that the kernel left behind.
    let _ = killpg(Pid::from_raw(child.id().cast_signed()), Signal::SIGKILL);
    child.wait().unwrap();
    text.unwrap_or_else(|| panic!("the other kernel was not done within {TIMEOUT:?}"))
}

fn read_console(child: &mut Child) -> Option<String> {
    let mut stdout = child.stdout.take().unwrap();
    let (done, wait) = mpsc::channel();
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        stdout.read_to_end(&mut bytes).unwrap();
        // The receiver is gone if the timeout has expired.
        let _ = done.send(String::from_utf8_lossy(&bytes).into_owned());
    });
    wait.recv_timeout(TIMEOUT).ok()
}

/// Mounts `/proc`, `/sys`, `/run` and `/tmp`, and loads `modules`. Init must call this first.
pub(crate) fn set_up(modules: &[&str]) {
    for (kind, mount_point) in
        [("proc", "/proc"), ("sysfs", "/sys"), ("tmpfs", "/run"), ("tmpfs", "/tmp")]
    {
        mount(Some(kind), mount_point, Some(kind), MsFlags::empty(), None::<&str>)
            .unwrap_or_else(|error| panic!("mount {mount_point}: {error}"));
    }
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let dir = Path::new(MODULES_DIR).join(release.trim());
    let dependencies = fs::read_to_string(dir.join("modules.dep")).unwrap();
    for module in modules {
        let file = format!("/{module}.ko");
        let line = dependencies
            .lines()
            .find(|line| line.split(':').next().is_some_and(|path| path.ends_with(&file)))
            .unwrap_or_else(|| panic!("this kernel has no module {module}"));
        // Load the dependencies first, in reverse order, since earlier entries depend on later
        // ones.
        let (path, others) = line.split_once(':').unwrap();
        for path in others.split_whitespace().rev().chain([path]) {
            load_module(&dir.join(path));
        }
    }
}

#[allow(unsafe_code, reason = "finit_module has no safe wrapper among the features that are built")]
fn load_module(module: &Path) {
    let file = File::open(module).unwrap();
    // SAFETY: the descriptor stays open during the call, and the module parameters are an empty
    // NUL-terminated string.
    let outcome =
        unsafe { libc::syscall(libc::SYS_finit_module, file.as_raw_fd(), c"".as_ptr(), 0) };
    let error = std::io::Error::last_os_error();
    assert!(
        outcome == 0 || error.raw_os_error() == Some(libc::EEXIST),
        "load {}: {error}",
        module.display()
    );
}

/// Powers off the kernel (`o` in linux/Documentation/admin-guide/sysrq.rst).
pub(crate) fn power_off() -> ! {
    fs::write("/proc/sysrq-trigger", "o").unwrap();
    loop {
        std::thread::park();
    }
}
