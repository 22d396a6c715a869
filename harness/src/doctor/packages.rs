//! Builds the remedies that install a package, load a kernel module or create a device file.
//! Performs no I/O.

use super::host::{Distribution, Host};
use super::mechanism::Feature;
use super::mend::{device, mend, sudo};
use super::report::Mend;

/// Suggests how to install the missing program or device file that `feature` needs.
pub(super) fn absent(mechanism: Feature, host: &Host) -> Vec<Mend> {
    let (why, packages, elsewhere) = match mechanism {
        Feature::IptablesLegacy | Feature::IptablesNft | Feature::Nfqueue => {
            let fedora = if mechanism == Feature::IptablesLegacy {
                "iptables-legacy"
            } else {
                "iptables-nft"
            };
            let alpine =
                if mechanism == Feature::IptablesLegacy { "iptables-legacy" } else { "iptables" };
            let packages = Packages {
                debian: "iptables",
                ubuntu: "iptables",
                fedora,
                alpine,
                arch: "iptables",
            };
            ("iptables is not installed", packages, "install the iptables package")
        }
        Feature::Etcd => {
            let packages = Packages {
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
            let packages = Packages {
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
            let packages = Packages {
                debian: "uidmap",
                ubuntu: "uidmap",
                fedora: "shadow-utils",
                alpine: "shadow-subids",
                arch: "shadow",
            };
            ("newuidmap is not installed", packages, "install newuidmap and newgidmap")
        }
        Feature::Tun => {
            return device_node(
                "/dev/net/tun",
                "tun",
                "mkdir -p /dev/net && mknod -m 0666 /dev/net/tun c 10 200",
                host,
            );
        }
        Feature::Fuse => {
            return device_node("/dev/fuse", "fuse", "mknod -m 0666 /dev/fuse c 10 229", host);
        }
        _ => return Vec::new(),
    };
    vec![mend(why, install(&packages, host).unwrap_or_else(|| elsewhere.to_owned()))]
}

fn device_node(path: &str, module: &str, make: &str, host: &Host) -> Vec<Mend> {
    if host.container.is_some() {
        return device(path, host);
    }
    let command =
        if host.has_modules { format!("modprobe {module}") } else { format!("sh -c '{make}'") };
    vec![mend(format!("{path} does not exist"), sudo(&command, host))]
}

fn install(packages: &Packages, host: &Host) -> Option<String> {
    let (tool, package) = match host.distribution {
        Distribution::Debian => ("apt-get install", packages.debian),
        Distribution::Ubuntu => ("apt-get install", packages.ubuntu),
        Distribution::Fedora => ("dnf install", packages.fedora),
        Distribution::Alpine => ("apk add", packages.alpine),
        Distribution::Arch => ("pacman -S", packages.arch),
        Distribution::Other => return None,
    };
    (!package.is_empty()).then(|| sudo(&format!("{tool} {package}"), host))
}

/// Suggests a kernel upgrade for a feature that was added in Linux version `since`.
pub(super) fn newer_kernel(what: &str, since: &str, host: &Host) -> Vec<Mend> {
    vec![mend(
        format!("{what} need Linux {since} or later; this is Linux {}", host.kernel),
        format!("boot Linux {since} or later"),
    )]
}

/// Suggests loading kernel modules that every distribution ships with its base kernel.
pub(super) fn modules(option: &str, names: &[&str], host: &Host) -> Vec<Mend> {
    if host.has_modules || host.container.is_some() {
        let place = if host.container.is_some() { " (on the container's host)" } else { "" };
        return vec![mend(
            format!("a required kernel module might need to be loaded{place}"),
            sudo(&format!("modprobe -a {}", names.join(" ")), host),
        )];
    }
    vec![mend(
        format!("this kernel was built without {option} and does not support loadable modules"),
        format!("boot a kernel with {option}"),
    )]
}

/// Suggests loading a kernel module that may be in a separate package (actions/runner-images #7587,
/// chaos-mesh #1389).
pub(super) fn extra_module(option: &str, name: &str, host: &Host) -> Vec<Mend> {
    if !host.has_modules && host.container.is_none() {
        return modules(option, &[name], host);
    }
    let place = if host.container.is_some() { " (on the container's host)" } else { "" };
    let package = match host.distribution {
        Distribution::Ubuntu => Some("apt-get install linux-modules-extra-$(uname -r)"),
        Distribution::Fedora => Some("dnf install kernel-modules-extra-$(uname -r)"),
        _ => None,
    };
    let load = sudo(&format!("modprobe {name}"), host);
    match package {
        Some(package) => vec![mend(
            format!("the kernel module {name} must be installed from a separate package{place}"),
            format!("{} && {load}", sudo(package, host)),
        )],
        None => {
            vec![mend(format!("the kernel module {name} might need to be loaded{place}"), load)]
        }
    }
}

/// Name of a program's package in each distribution family; empty if it is not packaged.
struct Packages {
    debian: &'static str,
    ubuntu: &'static str,
    fedora: &'static str,
    alpine: &'static str,
    arch: &'static str,
}
