//! Tests clock faults on Debian's stock kernel 6.1, which rejects operations that newer kernels
//! allow. The kernel runs in a software-emulated virtual machine without a network.
//!
//! `.ci/night` shows how to get the kernel.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::common::{installed, missing};

/// Environment variable that names the directory with the unpacked kernel package.
const KERNEL: &str = "SQUALL_OLD_KERNEL";

/// Timeout for a virtual machine that hangs instead of powering off. Booting takes about a minute.
const LIMIT_S: &str = "900";

/// The init script. It first moves off the initramfs, which does not support private mounts.
const INIT: &str = "#!/bin/busybox sh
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
squall run quorum --nodes 1 --n 1 --r 1 --w 1 --clients 3 --rate 20 --time 9s --faults clock 2>&1 | cat
grep '\"f\":\"ready\"' results/latest/history.jsonl
poweroff -f
";

#[test]
#[ignore = "nightly: needs QEMU and an old kernel"]
fn a_node_whose_clock_can_be_moved_starts_on_linux_6_1() {
    if !installed("qemu-system-x86_64", "qemu-system-x86")
        || !installed("busybox", "busybox-static")
    {
        return;
    }
    let Some(package) = std::env::var_os(KERNEL).map(PathBuf::from) else {
        return missing("linux-image-amd64");
    };
    let folder = tempfile::tempdir().expect("a temporary folder");
    let files = folder.path().join("files");
    fill(&files, &package);
    let image = folder.path().join("initramfs");
    let pack = "cd \"$0\" && find . | busybox cpio -o -H newc > \"$1\"";
    let packed = Command::new("sh").args(["-c", pack]).arg(&files).arg(&image).output();
    assert!(packed.expect("a shell").status.success(), "the files are packed");
    let machine = Command::new("timeout")
        .args([LIMIT_S, "qemu-system-x86_64", "-accel", "tcg,thread=multi", "-cpu", "max"])
        .args(["-smp", "2", "-m", "3G", "-nic", "none", "-nographic", "-no-reboot"])
        .args(["-append", "console=ttyS0 quiet panic=-1", "-kernel"])
        .arg(find(&package.join("boot"), "vmlinuz-"))
        .arg("-initrd")
        .arg(&image)
        .output()
        .expect("the machine can be started");
    let said = String::from_utf8_lossy(&machine.stdout);
    assert!(said.contains(r#""at":"start""#) && said.contains(r#""ok":true"#), "{said}");
}

/// Fills `root` with Squall, its libraries, BusyBox, the `veth` module and the init script.
fn fill(files: &Path, package: &Path) {
    for name in ["bin", "lib", "lib64", "new"] {
        std::fs::create_dir_all(files.join(name)).expect("a folder");
    }
    let copy = |from: &Path, to: &str| {
        std::fs::copy(from, files.join(to)).unwrap_or_else(|error| panic!("{to}: {error}"));
    };
    let squall = Path::new(env!("CARGO_BIN_EXE_squall"));
    copy(squall, "bin/squall");
    copy(&which("busybox"), "bin/busybox");
    copy(&find(&package.join("lib/modules"), "veth.ko"), "lib/veth.ko");
    let needs = Command::new("ldd").arg(squall).output().expect("ldd");
    let needs = String::from_utf8_lossy(&needs.stdout).into_owned();
    for library in needs.split_whitespace().filter(|word| word.starts_with('/')) {
        let name = library.rsplit('/').next().expect("a path has a last part");
        copy(Path::new(library), &format!("lib/{name}"));
        copy(Path::new(library), &format!("lib64/{name}"));
    }
    let init = files.join("init");
    std::fs::write(&init, INIT).expect("a first program");
    std::fs::set_permissions(&init, PermissionsExt::from_mode(0o755)).expect("it can be run");
}

fn which(program: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|folder| folder.join(program));
    found.into_iter().find(|file| file.is_file()).expect("it is installed")
}

/// Returns the first file below `dir` whose name starts with `prefix`.
fn find(folder: &Path, name: &str) -> PathBuf {
    let mut open = vec![folder.to_owned()];
    while let Some(folder) = open.pop() {
        for entry in std::fs::read_dir(&folder).expect("the kernel's package").flatten() {
            if entry.path().is_dir() {
                open.push(entry.path());
            } else if entry.file_name().to_string_lossy().starts_with(name) {
                return entry.path();
            }
        }
    }
    panic!("{}: no file `{name}…`", folder.display())
}
