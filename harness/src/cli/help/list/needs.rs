//! Describes what each kind of fault requires from the machine, the store and the run, for
//! `squall list faults`.
//!
//! No fault is hard-coded here. The requirements come from the same sources that a run consults:
//! the fault's [`FaultMechanism`] and cgroup controller, the catalogue of `squall doctor`, and
//! [`ShapingCapabilities::why_unsupported`] for link faults.

use squall_nemeses::link_control::{ShapingCapabilities, ShapingMechanism};
use squall_nemeses::link_quality::LinkQuality;
use squall_nemeses::relay::LoopbackRelay;
use squall_nemeses::{FaultInfo, FaultMechanism, FaultRng, clock};

use crate::host::doctor::{Feature, FeatureRequirement};
use crate::support::seed::generator;

/// Number of random faults to generate of each kind, so that every variant (such as bursty packet
/// loss) is likely to occur.
const SAMPLES: usize = 64;

/// Names of the features that determine the [`ShapingCapabilities`] of the `kernel` network. Either
/// variant of iptables can serve as the packet filter.
const KERNEL_FEATURES: [&str; 4] = ["netem", "NFQUEUE", "tbf", "iptables"];

/// Returns the "needs …" lines that `squall list` prints below a fault's description.
pub(super) fn requirement_lines(info: &FaultInfo) -> Vec<String> {
    let mut machine = machine_requirements(info).unwrap_or_else(|| "nothing extra".into());
    if is_relayable(info) {
        machine.push_str("; nothing extra without the sandbox");
    }
    let abilities: Vec<String> = info.needs.iter().map(ToString::to_string).collect();
    let store = match abilities.is_empty() {
        true => "nothing".into(),
        false => format!("a way to {}", join_list(&abilities, "and")),
    };
    let options = [
        (info.targets_failure_domain(), "failure domains (`--topology`)"),
        (info.targets_balancer(), "a load balancer (`--lb`)"),
        (info.needs_spares(), "spare nodes (`--spares`)"),
    ];
    let options = options.into_iter().filter(|(is_needed, _)| *is_needed);
    [format!("needs from the machine: {machine}"), format!("needs from the store: {store}")]
        .into_iter()
        .chain(options.map(|(_, option)| format!("needs the run to be configured with {option}")))
        .collect()
}

/// Describes what the host must provide for a fault, such as FUSE. Returns `None` if the fault
/// needs nothing beyond what every run needs.
fn machine_requirements(info: &FaultInfo) -> Option<String> {
    match info.mechanism {
        FaultMechanism::Cuts => Some(partition_requirements()),
        FaultMechanism::Links => Some(link_fault_requirements(info)),
        FaultMechanism::Clocks => {
            Some(format!("an {} CPU and {}", clock::ARCHITECTURE, Feature::Ptrace.name()))
        }
        FaultMechanism::Gates => Some("/dev/net/tun".into()),
        FaultMechanism::Disks => Some("FUSE (/dev/fuse)".into()),
        FaultMechanism::Balancer => Some("iptables with NAT".into()),
        _ => info.controller().map(|it| format!("a cgroup with the {} controller", it.name())),
    }
}

fn is_relayable(info: &FaultInfo) -> bool {
    match info.mechanism {
        FaultMechanism::Cuts | FaultMechanism::Gates => true,
        FaultMechanism::Links if !info.targets_failure_domain() => {
            link_settings_of_sample_faults(info).iter().all(LoopbackRelay::supports)
        }
        _ => false,
    }
}

fn partition_requirements() -> String {
    let features = Feature::ALL
        .iter()
        .filter(|feature| feature.need() == FeatureRequirement::OneForPartitions);
    join_list(&features.map(|feature| feature.name().to_owned()).collect::<Vec<_>>(), "or")
}

/// Describes what the host needs in order to inject a link fault, in the form "A, B or C".
///
/// TUN is always listed, because it enables the `switch` network, which supports every fault. Each
/// other alternative is a minimal set of kernel features, such as netem, that supports the fault.
fn link_fault_requirements(info: &FaultInfo) -> String {
    let mut alternatives = vec!["TUN (/dev/net/tun)".to_owned()];
    // With failure domains, the `kernel` network only cuts links: see
    // `plan::why_links_cannot_degrade`.
    if info.targets_failure_domain() {
        return join_list(&alternatives, "or");
    }
    let qualities = link_settings_of_sample_faults(info);
    let is_enough = |set: &u8| {
        let abilities = capabilities_given_kernel_features(*set);
        qualities.iter().all(|quality| abilities.why_unsupported(quality).is_none())
    };
    let enough: Vec<u8> = (0..1 << KERNEL_FEATURES.len()).filter(is_enough).collect();
    if enough.contains(&0) {
        return partition_requirements();
    }
    let is_smallest =
        |set: &&u8| !enough.iter().any(|other| other != *set && other & **set == *other);
    for set in enough.iter().filter(is_smallest) {
        let names = KERNEL_FEATURES.iter().enumerate().filter(|(bit, _)| set >> bit & 1 == 1);
        alternatives.push(names.map(|(_, name)| *name).collect::<Vec<_>>().join(" with "));
    }
    join_list(&alternatives, "or")
}

/// Generates random faults of this kind, and returns the link settings (delay, loss and so on) that
/// they need.
fn link_settings_of_sample_faults(info: &FaultInfo) -> Vec<LinkQuality> {
    let nodes = ["n1", "n2", "n3"].map(String::from);
    let mut rng = generator(0, "list");
    let mut fault_rng = FaultRng::new(&nodes, &[], &mut rng);
    (0..SAMPLES).filter_map(|_| (info.draw)(&mut fault_rng).link_quality()).collect()
}

/// Returns which link faults the `kernel` network back end could inject with a given set of kernel
/// features. Bit `i` of `feature_mask` is set if entry `i` of [`KERNEL_FEATURES`] is available.
fn capabilities_given_kernel_features(feature_mask: u8) -> ShapingCapabilities {
    let [no_netem, no_queue, no_buckets, no_filters] =
        [0, 1, 2, 3].map(|bit| (feature_mask >> bit & 1 == 0).then(String::new));
    let shaping =
        if no_netem.is_none() { ShapingMechanism::Netem } else { ShapingMechanism::Emulated };
    ShapingCapabilities { shaping, no_netem, no_buckets, no_filters, no_queue }
}

/// Joins items into a list such as `a, b or c`.
fn join_list(items: &[String], conjunction: &str) -> String {
    match items {
        [first @ .., last] if !first.is_empty() => {
            format!("{} {conjunction} {last}", first.join(", "))
        }
        _ => items.concat(),
    }
}

#[cfg(test)]
mod tests {
    use squall_nemeses::FAULTS;

    use super::*;
    use crate::support::parse::fault::fault_info;

    #[test]
    fn a_fault_names_what_it_needs_from_the_machine() {
        let cuts = "iptables-legacy, iptables-nft, nftables or policy-rules";
        for (kind, needed) in [
            ("slow-disk", "FUSE (/dev/fuse)"),
            ("clock", "an x86-64 CPU and ptrace"),
            ("delay", "TUN (/dev/net/tun), netem or NFQUEUE"),
            ("loss", "TUN (/dev/net/tun), netem or NFQUEUE with iptables"),
            ("duplicate", "TUN (/dev/net/tun) or NFQUEUE"),
            ("rate", "TUN (/dev/net/tun) or tbf"),
            ("reset", "TUN (/dev/net/tun) or iptables"),
            ("region-slow", "TUN (/dev/net/tun)"),
            ("partition", cuts),
            ("client-cut", cuts),
            ("memory", "a cgroup with the memory controller"),
            ("lb-flush", "iptables with NAT"),
            ("kill", "nothing extra"),
        ] {
            let lines = requirement_lines(fault_info(kind).unwrap());
            let is_relayed = ["delay", "reset", "partition", "client-cut"].contains(&kind);
            let relay = if is_relayed { "; nothing extra without the sandbox" } else { "" };
            assert_eq!(lines[0], format!("needs from the machine: {needed}{relay}"), "{kind}");
        }
    }

    #[test]
    fn a_fault_names_what_it_needs_from_the_store_and_the_run() {
        let others = |kind| requirement_lines(fault_info(kind).unwrap()).split_off(1);
        assert_eq!(others("delay"), ["needs from the store: nothing"]);
        assert_eq!(others("kill"), ["needs from the store: a way to kill nodes and restart nodes"]);
        assert_eq!(
            others("grow"),
            [
                "needs from the store: a way to add new nodes",
                "needs the run to be configured with spare nodes (`--spares`)"
            ]
        );
    }

    /// A fault kind without a link quality would be listed as if it only cut links.
    #[test]
    fn every_generated_link_fault_has_a_quality() {
        let of_links = FAULTS.iter().filter(|info| info.mechanism == FaultMechanism::Links);
        for info in of_links.filter(|info| !info.targets_failure_domain()) {
            assert_eq!(link_settings_of_sample_faults(info).len(), SAMPLES, "{}", info.name);
        }
    }

    #[test]
    fn only_names_and_headings_start_at_the_margin() {
        let text = super::super::list_faults();
        let (kinds, _) = text.split_once("\nprofiles (").unwrap();
        let at_margin = kinds.lines().filter(|line| !line.is_empty() && !line.starts_with(' '));
        let names: Vec<&str> = at_margin.filter_map(|line| line.split(' ').next()).collect();
        assert_eq!(names, FAULTS.iter().map(|info| info.name).collect::<Vec<_>>());
    }
}
