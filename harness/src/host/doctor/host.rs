//! Reads the host settings that can explain why a probe failed. Only the probes decide whether a
//! feature works.

use std::fs;
use std::path::Path;

use procfs::process::{MountInfo, Process};
use serde::{Deserialize, Serialize};

/// Kernel and system settings of the host. A setting that this kernel lacks is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostSettings {
    /// Release of the running kernel, for example `6.18.44`.
    pub kernel: String,
    /// Effective user id.
    pub euid: u32,
    /// Linux distribution family, which determines package names.
    pub distribution: LinuxDistribution,
    /// Container engine (`docker`, `podman`, `lxc`, `kubernetes`, …), if one was detected.
    pub container: Option<String>,
    /// True if this process has a seccomp filter (`Seccomp: 2` in /proc/self/status).
    pub seccomp_filter: bool,
    /// True if / is not a mount point, as in a chroot, where the kernel refuses user namespaces.
    pub chrooted: bool,
    /// True if modules for this kernel are installed.
    pub has_modules: bool,
    /// Mount points that mask parts of /proc.
    pub covered_proc: Vec<String>,
    /// `kernel.apparmor_restrict_unprivileged_userns` (Ubuntu 23.10 and later).
    pub apparmor_restricts_userns: Option<u64>,
    /// `kernel.unprivileged_userns_clone` (older Debian, hardened kernels).
    pub unprivileged_userns_clone: Option<u64>,
    /// Value of the sysctl `user.max_user_namespaces`.
    pub max_user_namespaces: Option<u64>,
    /// Value of the sysctl `kernel.yama.ptrace_scope`.
    pub ptrace_scope: Option<u64>,
    /// Path of this executable, for use in suggested commands and AppArmor profiles.
    pub exe: String,
}

/// Families of distributions that share package names and a package manager.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LinuxDistribution {
    /// Debian and its derivatives, except Ubuntu.
    Debian,
    /// Ubuntu and derivatives.
    Ubuntu,
    /// Fedora, RHEL and derivatives.
    Fedora,
    /// Alpine Linux.
    Alpine,
    /// Arch and derivatives.
    Arch,
    /// Any other distribution.
    #[default]
    Other,
}

impl HostSettings {
    /// Reads the host's settings. An unreadable file counts as an absent setting.
    pub fn read() -> HostSettings {
        let status = Process::myself().and_then(|it| it.status());
        let mounts = parse_mount_points(&read_or_empty("/proc/self/mountinfo"));
        let kernel = read_or_empty("/proc/sys/kernel/osrelease").trim().to_owned();
        HostSettings {
            euid: nix::unistd::geteuid().as_raw(),
            distribution: parse_distribution(&read_or_empty("/etc/os-release")),
            container: detect_container(),
            seccomp_filter: status.is_ok_and(|it| it.seccomp == Some(libc::SECCOMP_MODE_FILTER)),
            chrooted: !mounts.iter().any(|point| point == "/"),
            has_modules: ["/lib/modules", "/usr/lib/modules"]
                .iter()
                .any(|dir| Path::new(dir).join(&kernel).join("kernel").exists()),
            covered_proc: mounts.into_iter().filter(|point| is_mount_over_proc(point)).collect(),
            apparmor_restricts_userns: read_sysctl(
                "/proc/sys/kernel/apparmor_restrict_unprivileged_userns",
            ),
            unprivileged_userns_clone: read_sysctl("/proc/sys/kernel/unprivileged_userns_clone"),
            max_user_namespaces: read_sysctl("/proc/sys/user/max_user_namespaces"),
            ptrace_scope: read_sysctl("/proc/sys/kernel/yama/ptrace_scope"),
            exe: std::env::current_exe().map(|path| path.display().to_string()).unwrap_or_default(),
            kernel,
        }
    }

    /// Returns true if the effective user is root in the current user namespace.
    pub fn is_root(&self) -> bool {
        self.euid == 0
    }
}

fn read_or_empty(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn read_sysctl(path: &str) -> Option<u64> {
    read_or_empty(path).trim().parse().ok()
}

fn parse_mount_points(mountinfo: &str) -> Vec<String> {
    let mounts = mountinfo.lines().filter_map(|line| MountInfo::from_line(line).ok());
    mounts.map(|it| it.mount_point.display().to_string()).collect()
}

/// Returns true if a mount at `mount_point` hides part of /proc. binfmt_misc is exempt, because the
/// kernel allows mounts over that empty directory.
fn is_mount_over_proc(mount_point: &str) -> bool {
    mount_point.starts_with("/proc/") && mount_point != "/proc/sys/fs/binfmt_misc"
}

fn parse_distribution(os_release: &str) -> LinuxDistribution {
    let field = |name: &str| {
        os_release
            .lines()
            .find_map(|line| line.strip_prefix(name))
            .unwrap_or_default()
            .replace('"', "")
    };
    let names = format!("{} {}", field("ID="), field("ID_LIKE="));
    let parse_id = |name: &str| match name {
        "ubuntu" => Some(LinuxDistribution::Ubuntu),
        "debian" => Some(LinuxDistribution::Debian),
        "fedora" | "rhel" | "centos" => Some(LinuxDistribution::Fedora),
        "alpine" => Some(LinuxDistribution::Alpine),
        "arch" => Some(LinuxDistribution::Arch),
        _ => None,
    };
    names.split_whitespace().find_map(parse_id).unwrap_or_default()
}

/// Inode of the initial pid namespace (`PROC_PID_INIT_INO` in `include/linux/proc_ns.h`).
const INITIAL_PID_NAMESPACE: &str = "pid:[4026531836]";

/// Detects a container engine from its marker files, environment variables or cgroup path. These
/// are ignored in the initial pid namespace, because a VM may boot a root file system that was
/// built for Docker.
fn detect_container() -> Option<String> {
    if fs::read_link("/proc/self/ns/pid")
        .is_ok_and(|namespace| namespace.as_os_str() == INITIAL_PID_NAMESPACE)
    {
        return None;
    }
    if Path::new("/.dockerenv").exists() {
        return Some("docker".to_owned());
    }
    if Path::new("/run/.containerenv").exists() {
        return Some("podman".to_owned());
    }
    if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        return Some("kubernetes".to_owned());
    }
    if let Ok(name) = std::env::var("container") {
        return Some(name.chars().filter(char::is_ascii_alphanumeric).take(20).collect());
    }
    let cgroup = read_or_empty("/proc/self/cgroup");
    [("docker", "docker"), ("libpod", "podman"), ("kubepods", "kubernetes"), ("lxc", "lxc")]
        .iter()
        .find(|(marker, _)| cgroup.contains(marker))
        .map(|(_, name)| (*name).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_distribution_or_its_parent() {
        assert_eq!(
            parse_distribution("NAME=\"Debian GNU/Linux\"\nID=debian\n"),
            LinuxDistribution::Debian
        );
        assert_eq!(
            parse_distribution("ID=linuxmint\nID_LIKE=\"ubuntu debian\"\n"),
            LinuxDistribution::Ubuntu
        );
        assert_eq!(
            parse_distribution("ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\n"),
            LinuxDistribution::Fedora
        );
        assert_eq!(parse_distribution(""), LinuxDistribution::Other);
    }

    #[test]
    fn finds_mounts_that_mask_proc() {
        let mountinfo = "22 1 8:1 / / rw - ext4 /dev/vda rw\n23 22 0:5 / /proc rw - proc proc rw\n24 23 0:6 /null /proc/kcore rw - devtmpfs d rw";
        let points = parse_mount_points(mountinfo);
        assert_eq!(points, ["/", "/proc", "/proc/kcore"]);
        assert_eq!(points.iter().filter(|point| is_mount_over_proc(point)).count(), 1);
    }
}
