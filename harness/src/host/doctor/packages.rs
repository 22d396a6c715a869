//! Builds the remedies that install a package, load a kernel module or create a device file.
//! Performs no I/O.

use super::feature::Feature;
use super::host::{HostSettings, LinuxDistribution};
use super::remedy::{device_access_remedies, new_remedy, with_sudo};
use super::report::HostRemedy;

/// Suggests how to install the missing program or device file that `feature` needs.
pub(super) fn suggest_install(feature: Feature, host: &HostSettings) -> Vec<HostRemedy> {
    let (why, packages, fallback_advice) = match feature {
        Feature::IptablesLegacy | Feature::IptablesNft | Feature::Nfqueue | Feature::Nat => {
            let fedora =
                if feature == Feature::IptablesLegacy { "iptables-legacy" } else { "iptables-nft" };
            let alpine =
                if feature == Feature::IptablesLegacy { "iptables-legacy" } else { "iptables" };
            let packages = PackageNames {
                debian: "iptables",
                ubuntu: "iptables",
                fedora,
                alpine,
                arch: "iptables",
            };
            ("iptables is not installed", packages, "install the iptables package")
        }
        Feature::Etcd => {
            let packages = PackageNames {
                debian: "etcd-server",
                ubuntu: "etcd-server",
                fedora: "etcd",
                alpine: "etcd",
                arch: "etcd",
            };
            (
                "etcd is not installed",
                packages,
                "install etcd from https://github.com/etcd-io/etcd/releases",
            )
        }
        Feature::UserModeLinux => {
            let packages = PackageNames {
                debian: "user-mode-linux",
                ubuntu: "user-mode-linux",
                fedora: "",
                alpine: "",
                arch: "",
            };
            (
                "user-mode-linux is not installed",
                packages,
                "build Linux with `make ARCH=um` and put linux.uml in PATH",
            )
        }
        Feature::OtherUsers => {
            let packages = PackageNames {
                debian: "uidmap",
                ubuntu: "uidmap",
                fedora: "shadow-utils",
                alpine: "shadow-subids",
                arch: "shadow",
            };
            ("newuidmap is not installed", packages, "install newuidmap and newgidmap")
        }
        Feature::Tun => {
            return suggest_device_node(
                "/dev/net/tun",
                "tun",
                "mkdir -p /dev/net && mknod -m 0666 /dev/net/tun c 10 200",
                host,
            );
        }
        Feature::Fuse => {
            return suggest_device_node(
                "/dev/fuse",
                "fuse",
                "mknod -m 0666 /dev/fuse c 10 229",
                host,
            );
        }
        _ => return Vec::new(),
    };
    vec![new_remedy(
        why,
        install_command(&packages, host).unwrap_or_else(|| fallback_advice.to_owned()),
    )]
}

fn suggest_device_node(
    path: &str,
    module: &str,
    mknod_command: &str,
    host: &HostSettings,
) -> Vec<HostRemedy> {
    if host.container.is_some() {
        return device_access_remedies(path, host);
    }
    let command = if host.has_modules {
        format!("modprobe {module}")
    } else {
        format!("sh -c '{mknod_command}'")
    };
    vec![new_remedy(format!("{path} does not exist"), with_sudo(&command, host))]
}

fn install_command(packages: &PackageNames, host: &HostSettings) -> Option<String> {
    let (tool, package) = match host.distribution {
        LinuxDistribution::Debian => ("apt-get install", packages.debian),
        LinuxDistribution::Ubuntu => ("apt-get install", packages.ubuntu),
        LinuxDistribution::Fedora => ("dnf install", packages.fedora),
        LinuxDistribution::Alpine => ("apk add", packages.alpine),
        LinuxDistribution::Arch => ("pacman -S", packages.arch),
        LinuxDistribution::Other => return None,
    };
    (!package.is_empty()).then(|| with_sudo(&format!("{tool} {package}"), host))
}

/// Suggests a kernel upgrade for a feature that was added in Linux version `since`.
pub(super) fn suggest_newer_kernel(
    feature: &str,
    since: &str,
    host: &HostSettings,
) -> Vec<HostRemedy> {
    vec![new_remedy(
        format!("{feature} need Linux {since} or later; this is Linux {}", host.kernel),
        format!("boot Linux {since} or later"),
    )]
}

/// Suggests running `modprobe` for the modules `names`, which need no extra package. If the host
/// has no loadable modules, suggests a kernel built with `config_option`.
pub(super) fn suggest_modprobe(
    config_option: &str,
    names: &[&str],
    host: &HostSettings,
) -> Vec<HostRemedy> {
    if host.has_modules || host.container.is_some() {
        let location = if host.container.is_some() { " (on the container's host)" } else { "" };
        return vec![new_remedy(
            format!("a required kernel module might need to be loaded{location}"),
            with_sudo(&format!("modprobe -a {}", names.join(" ")), host),
        )];
    }
    vec![new_remedy(
        format!(
            "this kernel was built without {config_option} and does not support loadable modules"
        ),
        format!("boot a kernel with {config_option}"),
    )]
}

/// Suggests loading a kernel module that some distributions ship in a separate package, such as
/// Ubuntu's `linux-modules-extra`. See the GitHub issues actions/runner-images#7587 and
/// chaos-mesh#1389.
pub(super) fn suggest_extra_module(
    config_option: &str,
    name: &str,
    host: &HostSettings,
) -> Vec<HostRemedy> {
    if !host.has_modules && host.container.is_none() {
        return suggest_modprobe(config_option, &[name], host);
    }
    let location = if host.container.is_some() { " (on the container's host)" } else { "" };
    let package = match host.distribution {
        LinuxDistribution::Ubuntu => Some("apt-get install linux-modules-extra-$(uname -r)"),
        LinuxDistribution::Fedora => Some("dnf install kernel-modules-extra-$(uname -r)"),
        _ => None,
    };
    let load = with_sudo(&format!("modprobe {name}"), host);
    match package {
        Some(package) => vec![new_remedy(
            format!("the kernel module {name} must be installed from a separate package{location}"),
            format!("{} && {load}", with_sudo(package, host)),
        )],
        None => {
            vec![new_remedy(
                format!("the kernel module {name} might need to be loaded{location}"),
                load,
            )]
        }
    }
}

/// Name of a program's package in each distribution family; empty if it is not packaged.
struct PackageNames {
    debian: &'static str,
    ubuntu: &'static str,
    fedora: &'static str,
    alpine: &'static str,
    arch: &'static str,
}
