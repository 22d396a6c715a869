//! Tests clock faults on Debian's stock kernel 6.1, which rejects operations that newer kernels
//! allow. The kernel runs in a software-emulated virtual machine without a network.
//!
//! `.ci/night` shows how to get the kernel.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::common::{Squall, check_installed, report_missing_package};

/// Environment variable that names the directory with the unpacked kernel package.
const KERNEL_DIR_VAR: &str = "SQUALL_OLD_KERNEL";

/// Timeout for a virtual machine that hangs instead of powering off. Booting takes about a minute.
const TIMEOUT_S: &str = "900";

/// The init script. It first moves off the initramfs, which does not support private mounts.
const INIT_SCRIPT: &str = "#!/bin/busybox sh
/bin/busybox --install -s /bin
if [ ! -e /moved ]; then
  mount -t tmpfs -o size=90% tmpfs /new
  cp -a /bin /lib /lib64 /init /new
  mkdir /new/proc /new/sys /new/dev /new/run /new/tmp /new/moved
  exec switch_root /new /init
fi
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t devtmpfs dev /dev
insmod /lib/veth.ko
cd /tmp
squall run quorum --nodes 1 --n 1 --r 1 --w 1 --clients 3 --rate 20 --time 9s --faults clock \\
  --seed 1 2>&1 | cat
grep '\"f\":\"ready\"' results/latest/history.jsonl
poweroff -f
";

#[test]
#[ignore = "nightly: needs QEMU and an old kernel"]
fn a_node_whose_clock_can_be_moved_starts_on_linux_6_1() {
    if !check_installed("qemu-system-x86_64", "qemu-system-x86")
        || !check_installed("busybox", "busybox-static")
    {
        return;
    }
    let Some(package) = std::env::var_os(KERNEL_DIR_VAR).map(PathBuf::from) else {
        return report_missing_package("linux-image-amd64");
    };
    // The guest cannot see that it waits for a CPU, so its deadlines do not grow.
    let squall = Squall::exclusive();
    let files = squall.dir().join("files");
    populate_initramfs(&files, &package);
    let image = squall.dir().join("initramfs");
    let pack = "cd \"$0\" && find . | busybox cpio -o -H newc > \"$1\"";
    let packed = Command::new("sh").args(["-c", pack]).arg(&files).arg(&image).output();
    assert!(packed.expect("a shell").status.success(), "the files are packed");
    let machine = Command::new("timeout")
        .args([TIMEOUT_S, "qemu-system-x86_64", "-accel", "tcg,thread=multi", "-cpu", "max"])
        .args(["-smp", "2", "-m", "3G", "-nic", "none", "-nographic", "-no-reboot"])
        .args(["-append", "console=ttyS0 quiet panic=-1", "-kernel"])
        .arg(find_file(&package.join("boot"), "vmlinuz-"))
        .arg("-initrd")
        .arg(&image)
        .output()
        .expect("the machine can be started");
    let console = String::from_utf8_lossy(&machine.stdout);
    assert!(console.contains(r#""at":"start""#) && console.contains(r#""ok":true"#), "{console}");
}

/// Fills `root` with Squall, its libraries, BusyBox, the `veth` module and the init script.
fn populate_initramfs(root: &Path, package: &Path) {
    for name in ["bin", "lib", "lib64", "new"] {
        std::fs::create_dir_all(root.join(name)).expect("a folder");
    }
    let copy = |from: &Path, to: &str| {
        std::fs::copy(from, root.join(to)).unwrap_or_else(|error| panic!("{to}: {error}"));
    };
    let squall = Path::new(env!("CARGO_BIN_EXE_squall"));
    copy(squall, "bin/squall");
    copy(&which("busybox"), "bin/busybox");
    copy(&find_file(&package.join("lib/modules"), "veth.ko"), "lib/veth.ko");
    let ldd_output = Command::new("ldd").arg(squall).output().expect("ldd");
    let ldd_output = String::from_utf8_lossy(&ldd_output.stdout).into_owned();
    for library in ldd_output.split_whitespace().filter(|word| word.starts_with('/')) {
        let name = library.rsplit('/').next().expect("a path has a last part");
        copy(Path::new(library), &format!("lib/{name}"));
        copy(Path::new(library), &format!("lib64/{name}"));
    }
    let init = root.join("init");
    std::fs::write(&init, INIT_SCRIPT).expect("a first program");
    std::fs::set_permissions(&init, PermissionsExt::from_mode(0o755)).expect("it can be run");
}

fn which(program: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|dir| dir.join(program));
    found.into_iter().find(|file| file.is_file()).expect("it is installed")
}

/// Returns the first file below `dir` whose name starts with `prefix`.
fn find_file(dir: &Path, prefix: &str) -> PathBuf {
    let mut pending = vec![dir.to_owned()];
    while let Some(dir) = pending.pop() {
        for entry in std::fs::read_dir(&dir).expect("the kernel's package").flatten() {
            if entry.path().is_dir() {
                pending.push(entry.path());
            } else if entry.file_name().to_string_lossy().starts_with(prefix) {
                return entry.path();
            }
        }
    }
    panic!("{}: no file `{prefix}…`", dir.display())
}
