//! Tests of the doctor's remedies. Each case gives a failed step, its error, the host and the
//! expected commands.

use super::*;
use crate::host::doctor::host::LinuxDistribution;

fn unprivileged_host() -> HostSettings {
    HostSettings {
        kernel: "6.8.0-45-generic".to_owned(),
        euid: 1000,
        has_modules: true,
        exe: "/home/ada/squall".to_owned(),
        ..HostSettings::default()
    }
}

fn container_host() -> HostSettings {
    HostSettings {
        euid: 0,
        container: Some("docker".to_owned()),
        seccomp_filter: true,
        ..unprivileged_host()
    }
}

/// Asserts which commands are advised for a step that failed with `errno`.
fn assert_remedies(
    feature: Feature,
    step: &str,
    errno: Errno,
    host: &HostSettings,
    expected: &[&str],
) {
    let explanation = diagnose(feature, &ProbeFailure::from_errno(step, errno), host);
    assert!(explanation.reason.contains(&format!("{errno:?}")), "{explanation:?}");
    let commands: Vec<_> =
        explanation.remedies.iter().map(|remedy| remedy.command.as_str()).collect();
    assert_eq!(commands, expected, "{feature:?}: {step}");
}

#[test]
fn ubuntu_refuses_at_any_of_three_steps_for_one_reason() {
    let ubuntu = HostSettings {
        apparmor_restricts_userns: Some(1),
        distribution: LinuxDistribution::Ubuntu,
        ..unprivileged_host()
    };
    for step in ["unshare(NEWUSER)", "cannot write uid_map", "cannot make mounts private"] {
        assert_remedies(
            Feature::UserNamespace,
            step,
            Errno::EPERM,
            &ubuntu,
            &[
                "sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0",
                "printf 'abi <abi/4.0>,\\ninclude <tunables/global>\\nprofile squall /home/ada/squall flags=(unconfined) {\\n  userns,\\n}\\n' \
                 | sudo tee /etc/apparmor.d/squall && sudo apparmor_parser -r /etc/apparmor.d/squall",
                "sudo /home/ada/squall doctor",
            ],
        );
    }
}

#[test]
fn a_path_that_needs_quoting_gets_no_profile() {
    let odd = HostSettings { exe: "/home/ada/my 'squall".to_owned(), ..unprivileged_host() };
    assert_eq!(apparmor_profile_remedy(&odd), None);
}

#[test]
fn settings_that_forbid_user_namespaces_are_named() {
    let debian = HostSettings { unprivileged_userns_clone: Some(0), ..unprivileged_host() };
    let advice =
        ["sudo sysctl -w kernel.unprivileged_userns_clone=1", "sudo /home/ada/squall doctor"];
    assert_remedies(Feature::UserNamespace, "unshare(NEWUSER)", Errno::EPERM, &debian, &advice);
    let hardened = HostSettings { max_user_namespaces: Some(0), ..unprivileged_host() };
    let advice = ["sudo sysctl -w user.max_user_namespaces=15000", "sudo /home/ada/squall doctor"];
    assert_remedies(Feature::UserNamespace, "unshare(NEWUSER)", Errno::ENOSPC, &hardened, &advice);
    assert_remedies(
        Feature::Veth,
        "unshare(NEWNET)",
        Errno::ENOSPC,
        &unprivileged_host(),
        &["sudo sysctl -w user.max_net_namespaces=15000"],
    );
}

#[test]
fn a_container_is_given_its_engines_flags() {
    let flags = "docker run --security-opt seccomp=unconfined --security-opt apparmor=unconfined \
                 --security-opt systempaths=unconfined --device /dev/fuse --device /dev/net/tun …";
    assert_remedies(
        Feature::UserNamespace,
        "unshare(NEWUSER)",
        Errno::EPERM,
        &container_host(),
        &[flags, "docker run --privileged …"],
    );
    assert_remedies(
        Feature::PidNamespace,
        MOUNT_PROC_STEP,
        Errno::EPERM,
        &container_host(),
        &["docker run --security-opt systempaths=unconfined …"],
    );
    assert_remedies(
        Feature::Tun,
        "cannot open /dev/net/tun",
        Errno::EPERM,
        &container_host(),
        &["docker run --device /dev/net/tun …"],
    );
    let podman = HostSettings { container: Some("podman".to_owned()), ..container_host() };
    assert_remedies(
        Feature::PidNamespace,
        MOUNT_PROC_STEP,
        Errno::EPERM,
        &podman,
        &["podman run --security-opt unmask=ALL …"],
    );
}

#[test]
fn root_is_never_advised_to_use_sudo() {
    let root = HostSettings { euid: 0, ..unprivileged_host() };
    assert_remedies(Feature::UserNamespace, "unshare(NEWUSER)", Errno::EPERM, &root, &[]);
    assert_remedies(
        Feature::UserNamespace,
        "unshare(NEWUSER)",
        Errno::ENOSPC,
        &root,
        &["sysctl -w user.max_user_namespaces=15000"],
    );
    assert_remedies(Feature::CgroupV1, "cannot create a cgroup in /x", Errno::EACCES, &root, &[]);
}

#[test]
fn netem_is_in_another_package_per_distribution() {
    let on = |distribution| HostSettings { distribution, ..unprivileged_host() };
    let ubuntu = "sudo apt-get install linux-modules-extra-$(uname -r) && sudo modprobe sch_netem";
    assert_remedies(
        Feature::Netem,
        "add qdisc netem",
        Errno::ENOENT,
        &on(LinuxDistribution::Ubuntu),
        &[ubuntu],
    );
    let fedora = "sudo dnf install kernel-modules-extra-$(uname -r) && sudo modprobe sch_netem";
    assert_remedies(
        Feature::Netem,
        "add qdisc netem",
        Errno::ENOENT,
        &on(LinuxDistribution::Fedora),
        &[fedora],
    );
    assert_remedies(
        Feature::Netem,
        "add qdisc netem",
        Errno::ENOENT,
        &on(LinuxDistribution::Debian),
        &["sudo modprobe sch_netem"],
    );
    let bare = HostSettings { has_modules: false, ..unprivileged_host() };
    assert_remedies(
        Feature::Netem,
        "add qdisc netem",
        Errno::ENOENT,
        &bare,
        &["boot a kernel with CONFIG_NET_SCH_NETEM"],
    );
}

#[test]
fn cgroups_devices_and_ptrace_have_their_own_remedies() {
    let delegate = "systemd-run --user --scope -p Delegate=yes /home/ada/squall doctor";
    assert_remedies(
        Feature::CgroupV2,
        "cannot create a cgroup in /x",
        Errno::EACCES,
        &unprivileged_host(),
        &[delegate],
    );
    assert_remedies(
        Feature::Fuse,
        "cannot open /dev/fuse",
        Errno::EACCES,
        &unprivileged_host(),
        &["sudo chmod 0666 /dev/fuse"],
    );
    let yama = HostSettings { ptrace_scope: Some(2), ..unprivileged_host() };
    assert_remedies(
        Feature::Ptrace,
        "ptrace(TRACEME)",
        Errno::EPERM,
        &yama,
        &["sudo sysctl -w kernel.yama.ptrace_scope=1"],
    );
    assert_remedies(
        Feature::Pidfd,
        "pidfd_open",
        Errno::ENOSYS,
        &unprivileged_host(),
        &["boot Linux 5.3 or later"],
    );
}

#[test]
fn a_missing_program_is_installed_by_the_distributions_tool() {
    let on = |distribution| {
        diagnose(
            Feature::IptablesLegacy,
            &ProbeFailure::missing_file("iptables-legacy-restore"),
            &HostSettings { distribution, ..unprivileged_host() },
        )
    };
    assert_eq!(on(LinuxDistribution::Debian).reason, "iptables-legacy-restore is missing");
    assert_eq!(on(LinuxDistribution::Debian).remedies[0].command, "sudo apt-get install iptables");
    assert_eq!(
        on(LinuxDistribution::Fedora).remedies[0].command,
        "sudo dnf install iptables-legacy"
    );
    assert_eq!(on(LinuxDistribution::Other).remedies[0].command, "install the iptables package");
}

#[test]
fn a_feature_blocked_by_another_has_no_remedy_of_its_own() {
    let mut failure = ProbeFailure::from_errno("cannot write uid_map", Errno::EPERM);
    failure.stage = ProbeFailureKind::Enter;
    let explanation = diagnose(Feature::Veth, &failure, &unprivileged_host());
    assert_eq!(explanation.reason, "not tested: needs user-namespace");
    assert_eq!(
        (explanation.blocked_by, explanation.remedies),
        (Some(Feature::UserNamespace), Vec::new())
    );
    let masked = diagnose(
        Feature::Forwarding,
        &ProbeFailure::from_errno(MOUNT_PROC_STEP, Errno::EPERM),
        &container_host(),
    );
    assert_eq!(masked.blocked_by, Some(Feature::PidNamespace));
}
