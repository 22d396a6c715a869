//! Derives a reason and ready-to-paste commands from a failed probe and the host's settings.
//! Performs no I/O.
//!
//! The failed step and its errno select the advice, and a setting is mentioned only if its value
//! explains the failure. Root is never told to use `sudo` or to run as root. Sources: the table
//! "where it fails, and how to say so" of our fault study (Ubuntu: actions/runner-images #10443;
//! containers: Docker manual, "Seccomp security profiles"), user_namespaces(7), namespaces(7).

use nix::errno::Errno;

use super::host::Host;
use super::mechanism::Feature;
use super::packages::{self, extra_module, modules, newer_kernel};
use super::probe::{Failure, MOUNT_PROC, Stage};
use super::report::Mend;

/// The reason why a feature does not work, and the suggested remedies.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Explanation {
    pub(super) reason: String,
    /// The failed feature that prevented testing this one. Remedies are listed only there.
    pub(super) blocked_by: Option<Feature>,
    /// Suggested fixes; empty if none is known.
    pub(super) mends: Vec<Mend>,
}

const ROOT_NEEDS_NONE: &str = "or run as root, which does not need user namespaces";

pub(super) fn explain(mechanism: Feature, failure: &Failure, host: &Host) -> Explanation {
    if let Some(blocker) = blocker(mechanism, failure) {
        return Explanation {
            reason: format!("not tested: needs {}", blocker.name()),
            blocked_by: Some(blocker),
            mends: Vec::new(),
        };
    }
    let (reason, mends) = match failure.stage {
        Stage::TimedOut => (format!("timed out: {}", failure.step), Vec::new()),
        Stage::NoAnswer => {
            (format!("the probe returned no result: {}", cause(failure)), Vec::new())
        }
        Stage::Absent => {
            (format!("{} is missing", failure.step), packages::absent(mechanism, host))
        }
        Stage::Enter | Stage::Refused => (cause(failure), refused(mechanism, failure, host)),
    };
    Explanation { reason, blocked_by: None, mends }
}

fn blocker(mechanism: Feature, failure: &Failure) -> Option<Feature> {
    if failure.stage == Stage::Enter {
        return Some(Feature::UserNamespace);
    }
    (failure.step == MOUNT_PROC && mechanism != Feature::PidNamespace)
        .then_some(Feature::PidNamespace)
}

/// Formats the failed step, the errno and any error message as one line.
fn cause(failure: &Failure) -> String {
    let mut text = failure.step.clone();
    if let Some(errno) = failure.errno {
        let errno = Errno::from_raw(errno);
        text += &format!(": {} ({errno:?})", errno.desc());
    }
    if !failure.said.is_empty() {
        text += &format!(": {}", failure.said);
    }
    text
}

fn refused(mechanism: Feature, failure: &Failure, host: &Host) -> Vec<Mend> {
    let errno = failure.errno.map(Errno::from_raw);
    if let (Some(Errno::ENOSPC | Errno::EUSERS), Some(kind)) =
        (errno, namespace_kind(&failure.step))
    {
        let mut mends = vec![namespace_limit(kind, host)];
        if mechanism == Feature::UserNamespace {
            mends.extend(as_root(ROOT_NEEDS_NONE, host));
        }
        return mends;
    }
    let forbidden = matches!(errno, Some(Errno::EPERM | Errno::EACCES | Errno::EROFS));
    let unknown = matches!(
        errno,
        Some(
            Errno::ENOSYS
                | Errno::EINVAL
                | Errno::ENOENT
                | Errno::EOPNOTSUPP
                | Errno::ENODEV
                | Errno::ENOPROTOOPT
        )
    );
    match mechanism {
        Feature::UserNamespace if forbidden || errno == Some(Errno::ENOSYS) => user_namespace(host),
        Feature::UserNamespace => as_root(
            "this kernel does not support user namespaces (CONFIG_USER_NS); running as root does \
             not need them",
            host,
        ),
        // This is only a fallback; the remedies are listed under the user namespace feature.
        Feature::PlainNamespaces => Vec::new(),
        Feature::PidNamespace if failure.step == MOUNT_PROC && forbidden => covered_proc(host),
        Feature::Tun if forbidden => device("/dev/net/tun", host),
        Feature::Fuse if forbidden && failure.step.starts_with("cannot open") => {
            device("/dev/fuse", host)
        }
        Feature::Ptrace if forbidden => ptrace(host),
        Feature::CgroupV1 | Feature::CgroupV2 => cgroup(mechanism, failure, forbidden, host),
        Feature::ReadOnlyTree if errno == Some(Errno::ENOSYS) && !host.seccomp_filter => {
            newer_kernel("mount_setattr", "5.12", host)
        }
        Feature::Pidfd if errno == Some(Errno::ENOSYS) && !host.seccomp_filter => {
            newer_kernel("pidfds", "5.3", host)
        }
        Feature::TimeNamespace if errno == Some(Errno::EINVAL) => {
            newer_kernel("time namespaces", "5.6", host)
        }
        Feature::IptablesLegacy => {
            modules("CONFIG_IP_NF_FILTER", &["ip_tables", "iptable_filter"], host)
        }
        Feature::IptablesNft => modules("CONFIG_NFT_COMPAT", &["nf_tables", "nft_compat"], host),
        Feature::Nfqueue => {
            modules("CONFIG_NETFILTER_XT_TARGET_NFQUEUE", &["xt_NFQUEUE", "nfnetlink_queue"], host)
        }
        Feature::Nftables => modules("CONFIG_NF_TABLES", &["nf_tables"], host),
        Feature::Nat => modules(
            "CONFIG_NF_NAT",
            &["nf_nat", "xt_nat", "xt_statistic", "nf_conntrack_netlink"],
            host,
        ),
        Feature::Vxlan if unknown => modules("CONFIG_VXLAN", &["vxlan"], host),
        Feature::Veth if unknown => modules("CONFIG_VETH", &["veth"], host),
        Feature::Tun if unknown => modules("CONFIG_TUN", &["tun"], host),
        Feature::Fuse if unknown => modules("CONFIG_FUSE_FS", &["fuse"], host),
        Feature::Netem if unknown => extra_module("CONFIG_NET_SCH_NETEM", "sch_netem", host),
        Feature::Tbf if unknown => extra_module("CONFIG_NET_SCH_TBF", "sch_tbf", host),
        Feature::Htb if unknown => extra_module("CONFIG_NET_SCH_HTB", "sch_htb", host),
        Feature::Clsact if unknown => extra_module("CONFIG_NET_SCH_INGRESS", "sch_ingress", host),
        Feature::OtherUsers if failure.step.starts_with("/etc/sub") => vec![mend(
            "your user needs a range of subordinate user and group IDs",
            sudo("usermod --add-subuids 100000-165535 --add-subgids 100000-165535 $USER", host),
        )],
        _ if forbidden && host.seccomp_filter => container_flags(
            "a seccomp filter blocks this feature (as the default container profile does)",
            host,
        ),
        _ => Vec::new(),
    }
}

/// Returns the namespace type that an `unshare` step creates: `net` for `unshare(NEWNET)`.
fn namespace_kind(step: &str) -> Option<&'static str> {
    match step {
        "unshare(NEWUSER)" => Some("user"),
        "unshare(NEWNS)" => Some("mnt"),
        "unshare(NEWNET)" => Some("net"),
        "unshare(NEWPID)" => Some("pid"),
        "unshare(NEWUTS)" => Some("uts"),
        "unshare(NEWIPC)" => Some("ipc"),
        "unshare(NEWTIME)" => Some("time"),
        _ => None,
    }
}

/// Suggests raising the namespace limit to 15 000, a value that distributions use. A run needs a
/// few dozen namespaces.
fn namespace_limit(kind: &str, host: &Host) -> Mend {
    let setting = format!("user.max_{kind}_namespaces");
    let why = match host.max_user_namespaces {
        Some(0) if kind == "user" => format!("{setting}=0 disables user namespaces"),
        _ => format!("the limit {setting} has been reached, in this or a parent user namespace"),
    };
    mend(why, sudo(&format!("sysctl -w {setting}=15000"), host))
}

/// Returns a remedy for each host setting that is known to block user namespaces.
fn user_namespace(host: &Host) -> Vec<Mend> {
    let mut mends = Vec::new();
    if host.apparmor_restricts_userns.is_some_and(|value| value != 0) && !host.is_root() {
        let why = "AppArmor restricts unprivileged user namespaces (Ubuntu 23.10 and later)";
        mends.push(mend(
            why,
            sudo("sysctl -w kernel.apparmor_restrict_unprivileged_userns=0", host),
        ));
        mends.extend(apparmor_profile(host));
    }
    if host.unprivileged_userns_clone == Some(0) && !host.is_root() {
        mends.push(mend(
            "kernel.unprivileged_userns_clone=0 disables unprivileged user namespaces",
            sudo("sysctl -w kernel.unprivileged_userns_clone=1", host),
        ));
    }
    if host.max_user_namespaces == Some(0) {
        mends.push(namespace_limit("user", host));
    }
    if host.seccomp_filter {
        mends.extend(container_flags(
            "a seccomp filter blocks unshare and mount (as the default profile of Docker and \
             Podman does)",
            host,
        ));
    }
    if host.chrooted {
        mends.push(mend(
            "the kernel does not allow user namespaces in a chroot",
            "run squall outside the chroot".to_owned(),
        ));
    }
    if mends.is_empty() && host.container.is_some() {
        mends = container_flags("the container is not allowed to create namespaces", host);
    }
    if host.container.is_none() && !host.seccomp_filter {
        mends.extend(as_root(ROOT_NEEDS_NONE, host));
    }
    mends
}

/// Suggests an AppArmor profile that lifts the restriction for this executable only. Returns `None`
/// if the executable's path would need quoting.
fn apparmor_profile(host: &Host) -> Option<Mend> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-+".contains(c);
    if host.exe.is_empty() || !host.exe.chars().all(plain) {
        return None;
    }
    let profile = format!(
        "abi <abi/4.0>,\\ninclude <tunables/global>\\nprofile squall {} flags=(unconfined) {{\\n  userns,\\n}}\\n",
        host.exe
    );
    let command = format!(
        "printf '{profile}' | sudo tee /etc/apparmor.d/squall && sudo apparmor_parser -r /etc/apparmor.d/squall"
    );
    Some(mend("or allow user namespaces for Squall only", command))
}

fn as_root(why: &str, host: &Host) -> Vec<Mend> {
    if host.is_root() {
        Vec::new()
    } else {
        vec![mend(why, format!("sudo {} doctor", program(host)))]
    }
}

fn program(host: &Host) -> &str {
    if host.exe.is_empty() { "squall" } else { &host.exe }
}

fn container_flags(why: &str, host: &Host) -> Vec<Mend> {
    if host.container.as_deref() == Some("kubernetes") {
        let command = "kubectl patch …: securityContext: {privileged: true}".to_owned();
        return vec![mend(format!("{why}; change the pod spec"), command)];
    }
    let engine = engine(host);
    let condition =
        if host.container.is_some() { "" } else { "; if Squall is running in a container" };
    let single = "--cap-add SYS_ADMIN --cap-add NET_ADMIN --security-opt seccomp=unconfined --security-opt apparmor=unconfined";
    let rest = format!("--security-opt {} --device /dev/fuse --device /dev/net/tun", unmask(host));
    vec![
        mend(format!("{why}{condition}"), format!("{engine} run --privileged …")),
        mend(
            format!("or, with fewer privileges{condition}"),
            format!("{engine} run {single} {rest} …"),
        ),
    ]
}

fn engine(host: &Host) -> &'static str {
    if host.container.as_deref() == Some("podman") { "podman" } else { "docker" }
}

/// Returns the `--security-opt` value that stops the container engine from masking /proc.
fn unmask(host: &Host) -> &'static str {
    if engine(host) == "podman" { "unmask=ALL" } else { "systempaths=unconfined" }
}

/// Suggests unmasking /proc. The kernel refuses a new /proc mount while parts of the current one
/// are masked, as it would reveal them (mount_namespaces(7)).
fn covered_proc(host: &Host) -> Vec<Mend> {
    if host.container.is_some() {
        let why =
            "the container masks parts of /proc, so the kernel does not allow mounting a new /proc";
        return vec![mend(why, format!("{} run --security-opt {} …", engine(host), unmask(host)))];
    }
    if host.covered_proc.is_empty() {
        return Vec::new();
    }
    let why =
        "other mounts cover parts of /proc, so the kernel does not allow mounting a new /proc";
    vec![mend(why, sudo(&format!("umount {}", host.covered_proc.join(" ")), host))]
}

pub(super) fn device(path: &str, host: &Host) -> Vec<Mend> {
    if host.container.is_some() {
        return vec![mend(
            format!("the container has no access to {path}"),
            format!("{} run --device {path} …", engine(host)),
        )];
    }
    if host.is_root() {
        Vec::new()
    } else {
        vec![mend(
            format!("unprivileged users cannot open {path}"),
            sudo(&format!("chmod 0666 {path}"), host),
        )]
    }
}

fn ptrace(host: &Host) -> Vec<Mend> {
    match host.ptrace_scope {
        Some(3) => vec![mend(
            "kernel.yama.ptrace_scope=3 blocks ptrace until the next boot",
            sudo("sysctl -w kernel.yama.ptrace_scope=1 # after a reboot", host),
        )],
        Some(2) => vec![mend(
            "kernel.yama.ptrace_scope=2 blocks ptrace",
            sudo("sysctl -w kernel.yama.ptrace_scope=1", host),
        )],
        _ if host.container.is_some() => vec![mend(
            "the container is not allowed to trace processes",
            format!("{} run --cap-add SYS_PTRACE …", engine(host)),
        )],
        _ => Vec::new(),
    }
}

fn cgroup(mechanism: Feature, failure: &Failure, forbidden: bool, host: &Host) -> Vec<Mend> {
    if !forbidden {
        return Vec::new();
    }
    if host.container.is_some() || failure.errno == Some(Errno::EROFS as i32) {
        let flags = "--cgroupns=private --privileged";
        return vec![mend(
            "the container's cgroups are read-only",
            format!("{} run {flags} …", engine(host)),
        )];
    }
    if host.is_root() {
        return Vec::new();
    }
    if mechanism == Feature::CgroupV2 {
        let command =
            format!("systemd-run --user --scope -p Delegate=yes {} doctor", program(host));
        return vec![mend("this login session's cgroup is not delegated to your user", command)];
    }
    as_root("only root can use cgroup v1", host)
}

/// Prefixes `command` with `sudo` unless the current user is root.
pub(super) fn sudo(command: &str, host: &Host) -> String {
    if host.is_root() { command.to_owned() } else { format!("sudo {command}") }
}

pub(super) fn mend(why: impl Into<String>, command: String) -> Mend {
    Mend { why: why.into(), command }
}

#[cfg(test)]
mod tests;
