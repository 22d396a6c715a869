//! Derives a reason and ready-to-paste commands from a failed probe and the host's settings.
//! Performs no I/O.
//!
//! The failed step and its errno select the advice, and a setting is mentioned only if its value
//! explains the failure. Root is never told to use `sudo` or to run as root. Sources: the table
//! "where it fails, and how to say so" of our fault study (Ubuntu: actions/runner-images #10443;
//! containers: Docker manual, "Seccomp security profiles"), user_namespaces(7), namespaces(7).

use nix::errno::Errno;

use super::feature::Feature;
use super::host::HostSettings;
use super::packages::{self, suggest_extra_module, suggest_modprobe, suggest_newer_kernel};
use super::probe::{MOUNT_PROC_STEP, ProbeFailure, ProbeFailureKind};
use super::report::HostRemedy;

/// The reason why a feature does not work, and the suggested remedies.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FailureDiagnosis {
    pub(super) reason: String,
    /// A prerequisite feature whose failure kept this feature from being tested. The remedies are
    /// then listed under the prerequisite.
    pub(super) blocked_by: Option<Feature>,
    /// Suggested fixes; empty if none is known.
    pub(super) remedies: Vec<HostRemedy>,
}

const RUN_AS_ROOT_HINT: &str = "or run as root, which does not need user namespaces";

pub(super) fn diagnose(
    feature: Feature,
    failure: &ProbeFailure,
    host: &HostSettings,
) -> FailureDiagnosis {
    if let Some(blocker) = failed_prerequisite(feature, failure) {
        return FailureDiagnosis {
            reason: format!("not tested: needs {}", blocker.name()),
            blocked_by: Some(blocker),
            remedies: Vec::new(),
        };
    }
    let (reason, remedies) = match failure.stage {
        ProbeFailureKind::TimedOut => (format!("timed out: {}", failure.step), Vec::new()),
        ProbeFailureKind::NoAnswer => {
            (format!("the probe returned no result: {}", describe_failure(failure)), Vec::new())
        }
        ProbeFailureKind::Absent => {
            (format!("{} is missing", failure.step), packages::suggest_install(feature, host))
        }
        ProbeFailureKind::Enter | ProbeFailureKind::Refused => {
            (describe_failure(failure), remedies_for_rejected_feature(feature, failure, host))
        }
    };
    FailureDiagnosis { reason, blocked_by: None, remedies }
}

fn failed_prerequisite(feature: Feature, failure: &ProbeFailure) -> Option<Feature> {
    if failure.stage == ProbeFailureKind::Enter {
        return Some(Feature::UserNamespace);
    }
    (failure.step == MOUNT_PROC_STEP && feature != Feature::PidNamespace)
        .then_some(Feature::PidNamespace)
}

/// Formats the failed step, the errno and any error message as one line.
fn describe_failure(failure: &ProbeFailure) -> String {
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

fn remedies_for_rejected_feature(
    feature: Feature,
    failure: &ProbeFailure,
    host: &HostSettings,
) -> Vec<HostRemedy> {
    let errno = failure.errno.map(Errno::from_raw);
    if let (Some(Errno::ENOSPC | Errno::EUSERS), Some(kind)) =
        (errno, namespace_type_of_unshare(&failure.step))
    {
        let mut remedies = vec![namespace_limit_remedy(kind, host)];
        if feature == Feature::UserNamespace {
            remedies.extend(suggest_running_as_root(RUN_AS_ROOT_HINT, host));
        }
        return remedies;
    }
    let forbidden = matches!(errno, Some(Errno::EPERM | Errno::EACCES | Errno::EROFS));
    let unsupported = matches!(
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
    match feature {
        Feature::UserNamespace if forbidden || errno == Some(Errno::ENOSYS) => {
            user_namespace_remedies(host)
        }
        Feature::UserNamespace => suggest_running_as_root(
            "this kernel does not support user namespaces (CONFIG_USER_NS); running as root does \
             not need them",
            host,
        ),
        // This is only a fallback; the remedies are listed under the user namespace feature.
        Feature::PlainNamespaces => Vec::new(),
        Feature::PidNamespace if failure.step == MOUNT_PROC_STEP && forbidden => {
            masked_proc_remedies(host)
        }
        Feature::Tun if forbidden => device_access_remedies("/dev/net/tun", host),
        Feature::Fuse if forbidden && failure.step.starts_with("cannot open") => {
            device_access_remedies("/dev/fuse", host)
        }
        Feature::Ptrace if forbidden => ptrace_remedies(host),
        Feature::CgroupV1 | Feature::CgroupV2 => cgroup_remedies(feature, failure, forbidden, host),
        Feature::ReadOnlyTree if errno == Some(Errno::ENOSYS) && !host.seccomp_filter => {
            suggest_newer_kernel("mount_setattr", "5.12", host)
        }
        Feature::Pidfd if errno == Some(Errno::ENOSYS) && !host.seccomp_filter => {
            suggest_newer_kernel("pidfds", "5.3", host)
        }
        Feature::TimeNamespace if errno == Some(Errno::EINVAL) => {
            suggest_newer_kernel("time namespaces", "5.6", host)
        }
        Feature::IptablesLegacy => {
            suggest_modprobe("CONFIG_IP_NF_FILTER", &["ip_tables", "iptable_filter"], host)
        }
        Feature::IptablesNft => {
            suggest_modprobe("CONFIG_NFT_COMPAT", &["nf_tables", "nft_compat"], host)
        }
        Feature::Nfqueue => suggest_modprobe(
            "CONFIG_NETFILTER_XT_TARGET_NFQUEUE",
            &["xt_NFQUEUE", "nfnetlink_queue"],
            host,
        ),
        Feature::Nftables => suggest_modprobe("CONFIG_NF_TABLES", &["nf_tables"], host),
        Feature::Nat => suggest_modprobe(
            "CONFIG_NF_NAT",
            &["nf_nat", "xt_nat", "xt_statistic", "nf_conntrack_netlink"],
            host,
        ),
        Feature::Vxlan if unsupported => suggest_modprobe("CONFIG_VXLAN", &["vxlan"], host),
        Feature::Veth if unsupported => suggest_modprobe("CONFIG_VETH", &["veth"], host),
        Feature::Tun if unsupported => suggest_modprobe("CONFIG_TUN", &["tun"], host),
        Feature::Fuse if unsupported => suggest_modprobe("CONFIG_FUSE_FS", &["fuse"], host),
        Feature::Netem if unsupported => {
            suggest_extra_module("CONFIG_NET_SCH_NETEM", "sch_netem", host)
        }
        Feature::Tbf if unsupported => suggest_extra_module("CONFIG_NET_SCH_TBF", "sch_tbf", host),
        Feature::Htb if unsupported => suggest_extra_module("CONFIG_NET_SCH_HTB", "sch_htb", host),
        Feature::Clsact if unsupported => {
            suggest_extra_module("CONFIG_NET_SCH_INGRESS", "sch_ingress", host)
        }
        Feature::OtherUsers if failure.step.starts_with("/etc/sub") => vec![new_remedy(
            "your user needs a range of subordinate user and group IDs",
            with_sudo(
                "usermod --add-subuids 100000-165535 --add-subgids 100000-165535 $USER",
                host,
            ),
        )],
        _ if forbidden && host.seccomp_filter => suggest_container_flags(
            "a seccomp filter blocks this feature (as the default container profile does)",
            host,
        ),
        _ => Vec::new(),
    }
}

/// Returns the namespace type that an `unshare` step creates: `net` for `unshare(NEWNET)`.
fn namespace_type_of_unshare(failed_step: &str) -> Option<&'static str> {
    match failed_step {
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

/// Suggests raising the sysctl `user.max_<kind>_namespaces` to 15 000, a value that Linux
/// distributions use. A run needs a few dozen namespaces.
fn namespace_limit_remedy(kind: &str, host: &HostSettings) -> HostRemedy {
    let setting = format!("user.max_{kind}_namespaces");
    let why = match host.max_user_namespaces {
        Some(0) if kind == "user" => format!("{setting}=0 disables user namespaces"),
        _ => format!("the limit {setting} has been reached, in this or a parent user namespace"),
    };
    new_remedy(why, with_sudo(&format!("sysctl -w {setting}=15000"), host))
}

/// Returns a remedy for each host setting that is known to block user namespaces.
fn user_namespace_remedies(host: &HostSettings) -> Vec<HostRemedy> {
    let mut remedies = Vec::new();
    if host.apparmor_restricts_userns.is_some_and(|value| value != 0) && !host.is_root() {
        let why = "AppArmor restricts unprivileged user namespaces (Ubuntu 23.10 and later)";
        remedies.push(new_remedy(
            why,
            with_sudo("sysctl -w kernel.apparmor_restrict_unprivileged_userns=0", host),
        ));
        remedies.extend(apparmor_profile_remedy(host));
    }
    if host.unprivileged_userns_clone == Some(0) && !host.is_root() {
        remedies.push(new_remedy(
            "kernel.unprivileged_userns_clone=0 disables unprivileged user namespaces",
            with_sudo("sysctl -w kernel.unprivileged_userns_clone=1", host),
        ));
    }
    if host.max_user_namespaces == Some(0) {
        remedies.push(namespace_limit_remedy("user", host));
    }
    if host.seccomp_filter {
        remedies.extend(suggest_container_flags(
            "a seccomp filter blocks unshare and mount (as the default profile of Docker and \
             Podman does)",
            host,
        ));
    }
    if host.chrooted {
        remedies.push(new_remedy(
            "the kernel does not allow user namespaces in a chroot",
            "run squall outside the chroot".to_owned(),
        ));
    }
    if remedies.is_empty() && host.container.is_some() {
        remedies =
            suggest_container_flags("the container is not allowed to create namespaces", host);
    }
    if host.container.is_none() && !host.seccomp_filter {
        remedies.extend(suggest_running_as_root(RUN_AS_ROOT_HINT, host));
    }
    remedies
}

/// Suggests an AppArmor profile that allows Squall, and no other program, to create user
/// namespaces. Returns `None` if Squall's path would need shell quoting.
fn apparmor_profile_remedy(host: &HostSettings) -> Option<HostRemedy> {
    let is_shell_safe = |c: char| c.is_ascii_alphanumeric() || "/._-+".contains(c);
    if host.exe.is_empty() || !host.exe.chars().all(is_shell_safe) {
        return None;
    }
    let profile = format!(
        "abi <abi/4.0>,\\ninclude <tunables/global>\\nprofile squall {} flags=(unconfined) {{\\n  userns,\\n}}\\n",
        host.exe
    );
    let command = format!(
        "printf '{profile}' | sudo tee /etc/apparmor.d/squall && sudo apparmor_parser -r /etc/apparmor.d/squall"
    );
    Some(new_remedy("or allow user namespaces for Squall only", command))
}

fn suggest_running_as_root(why: &str, host: &HostSettings) -> Vec<HostRemedy> {
    if host.is_root() {
        Vec::new()
    } else {
        vec![new_remedy(why, format!("sudo {} doctor", executable_path(host)))]
    }
}

fn executable_path(host: &HostSettings) -> &str {
    if host.exe.is_empty() { "squall" } else { &host.exe }
}

fn suggest_container_flags(why: &str, host: &HostSettings) -> Vec<HostRemedy> {
    if host.container.as_deref() == Some("kubernetes") {
        let command = "kubectl patch …: securityContext: {privileged: true}".to_owned();
        return vec![new_remedy(format!("{why}; change the pod spec"), command)];
    }
    let engine = container_engine(host);
    let condition =
        if host.container.is_some() { "" } else { "; if Squall is running in a container" };
    let profiles = "--security-opt seccomp=unconfined --security-opt apparmor=unconfined";
    let rest = format!(
        "--security-opt {} --device /dev/fuse --device /dev/net/tun",
        security_opt_for_unmasked_proc(host)
    );
    vec![
        new_remedy(format!("{why}{condition}"), format!("{engine} run {profiles} {rest} …")),
        new_remedy(
            format!("or, with all privileges{condition}"),
            format!("{engine} run --privileged …"),
        ),
    ]
}

fn container_engine(host: &HostSettings) -> &'static str {
    if host.container.as_deref() == Some("podman") { "podman" } else { "docker" }
}

/// Returns the `--security-opt` value that stops the container engine from masking /proc.
fn security_opt_for_unmasked_proc(host: &HostSettings) -> &'static str {
    if container_engine(host) == "podman" { "unmask=ALL" } else { "systempaths=unconfined" }
}

/// Suggests unmasking /proc. The kernel refuses a new /proc mount while parts of the current one
/// are masked, as it would reveal them (mount_namespaces(7)).
fn masked_proc_remedies(host: &HostSettings) -> Vec<HostRemedy> {
    if host.container.is_some() {
        let why =
            "the container masks parts of /proc, so the kernel does not allow mounting a new /proc";
        return vec![new_remedy(
            why,
            format!(
                "{} run --security-opt {} …",
                container_engine(host),
                security_opt_for_unmasked_proc(host)
            ),
        )];
    }
    if host.covered_proc.is_empty() {
        return Vec::new();
    }
    let why =
        "other mounts cover parts of /proc, so the kernel does not allow mounting a new /proc";
    vec![new_remedy(why, with_sudo(&format!("umount {}", host.covered_proc.join(" ")), host))]
}

pub(super) fn device_access_remedies(path: &str, host: &HostSettings) -> Vec<HostRemedy> {
    if host.container.is_some() {
        return vec![new_remedy(
            format!("the container has no access to {path}"),
            format!("{} run --device {path} …", container_engine(host)),
        )];
    }
    if host.is_root() {
        Vec::new()
    } else {
        vec![new_remedy(
            format!("unprivileged users cannot open {path}"),
            with_sudo(&format!("chmod 0666 {path}"), host),
        )]
    }
}

fn ptrace_remedies(host: &HostSettings) -> Vec<HostRemedy> {
    match host.ptrace_scope {
        Some(3) => vec![new_remedy(
            "kernel.yama.ptrace_scope=3 blocks ptrace until the next boot",
            with_sudo("sysctl -w kernel.yama.ptrace_scope=1 # after a reboot", host),
        )],
        Some(2) => vec![new_remedy(
            "kernel.yama.ptrace_scope=2 blocks ptrace",
            with_sudo("sysctl -w kernel.yama.ptrace_scope=1", host),
        )],
        _ if host.container.is_some() => vec![new_remedy(
            "the container is not allowed to trace processes",
            format!("{} run --cap-add SYS_PTRACE …", container_engine(host)),
        )],
        _ => Vec::new(),
    }
}

fn cgroup_remedies(
    feature: Feature,
    failure: &ProbeFailure,
    forbidden: bool,
    host: &HostSettings,
) -> Vec<HostRemedy> {
    if !forbidden {
        return Vec::new();
    }
    if host.container.is_some() || failure.errno == Some(Errno::EROFS as i32) {
        let flags = "--cgroupns=private --privileged";
        return vec![new_remedy(
            "the container's cgroups are read-only",
            format!("{} run {flags} …", container_engine(host)),
        )];
    }
    if host.is_root() {
        return Vec::new();
    }
    if feature == Feature::CgroupV2 {
        let command =
            format!("systemd-run --user --scope -p Delegate=yes {} doctor", executable_path(host));
        return vec![new_remedy(
            "this login session's cgroup is not delegated to your user",
            command,
        )];
    }
    suggest_running_as_root("only root can use cgroup v1", host)
}

/// Prefixes `command` with `sudo` unless the current user is root.
pub(super) fn with_sudo(command: &str, host: &HostSettings) -> String {
    if host.is_root() { command.to_owned() } else { format!("sudo {command}") }
}

pub(super) fn new_remedy(why: impl Into<String>, command: String) -> HostRemedy {
    HostRemedy { why: why.into(), command }
}

#[cfg(test)]
mod tests;
