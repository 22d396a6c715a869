//! Builds the iptables rules for link faults other than cuts: blocked ports, MTU black holes,
//! resets, random loss and diversion to NFQUEUE.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use super::AddressPair;
use crate::link_quality::{CERTAIN_PPM, LinkQuality};

/// Maximum number of ports in one multiport rule (`XT_MULTI_PORTS`).
const PORTS_PER_RULE: usize = 15;

/// A packet filter rule for a directed link. The variants are in evaluation order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FilterRule {
    /// Drops TCP and UDP packets from or to these ports.
    Ports(AddressPair, BTreeSet<u16>),
    /// Rejects all TCP segments with an RST.
    Refuse(AddressPair),
    /// Resets the link's existing TCP connections in both directions. The `u32` is 1 for the link's
    /// first reset, 2 for its second, and so on. A connection opened before the latest reset gets
    /// an RST when it next sends.
    Reset(AddressPair, u32),
    /// Drops packets larger than this many bytes.
    TooLarge(AddressPair, u16),
    /// Drops packets with this probability, in parts per million.
    Lose(AddressPair, u32),
    /// Sends the remaining packets to this NFQUEUE.
    Queue(AddressPair, u16),
}

impl FilterRule {
    /// Appends the rule as lines for `iptables-restore`.
    pub(super) fn write(&self, chain: &str, lines: &mut String) {
        let mut add = |pair: &AddressPair, rest: &str| {
            let (from, to) = pair;
            writeln!(lines, "-A {chain} -s {from} -d {to} {rest}")
                .expect("writing to a String cannot fail");
        };
        match self {
            FilterRule::Ports(pair, ports) => {
                let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
                for chunk in ports.chunks(PORTS_PER_RULE) {
                    for protocol in ["tcp", "udp"] {
                        add(
                            pair,
                            &format!(
                                "-p {protocol} -m multiport --ports {} -j DROP",
                                chunk.join(",")
                            ),
                        );
                    }
                }
            }
            // Let RSTs through, so that the peer learns that the connection is closed.
            FilterRule::Refuse(pair) => {
                add(pair, "-p tcp ! --tcp-flags RST RST -j REJECT --reject-with tcp-reset")
            }
            FilterRule::Reset((one, other), epoch) => {
                // New connections get the epoch as their connmark. Older ones, and those that
                // conntrack picks up mid-stream, do not.
                for pair in [(*one, *other), (*other, *one)] {
                    add(&pair, &format!("-p tcp --syn -j CONNMARK --set-mark {epoch}"));
                }
                for pair in [(*one, *other), (*other, *one)] {
                    let old = format!("-p tcp ! --tcp-flags RST RST -m connmark ! --mark {epoch}");
                    add(&pair, &format!("{old} -j REJECT --reject-with tcp-reset"));
                }
            }
            FilterRule::TooLarge(pair, mtu) => {
                add(pair, &format!("-m length --length {}:65535 -j DROP", mtu.saturating_add(1)))
            }
            FilterRule::Lose(pair, ppm) => {
                let probability = f64::from(*ppm) / f64::from(CERTAIN_PPM);
                add(
                    pair,
                    &format!("-m statistic --mode random --probability {probability:.6} -j DROP"),
                );
            }
            FilterRule::Queue(pair, number) => {
                add(pair, &format!("-j NFQUEUE --queue-num {number}"))
            }
        }
    }
}

/// Translates link faults into packet filter rules. It numbers each link's TCP resets, so that
/// rebuilding the rules for an unrelated fault does not reset newer connections.
#[derive(Clone, Debug, Default)]
pub(super) struct FilterRuleBuilder {
    resets: BTreeMap<AddressPair, TcpResetCounter>,
}

/// Tracks the TCP connection resets between two addresses, in both directions.
#[derive(Clone, Copy, Debug, Default)]
struct TcpResetCounter {
    n_requested: u32,
    epoch: u32,
}

/// Says which link faults the packet filter must handle itself. It can drop packets at random, and
/// pass them to user space through NFQUEUE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PacketFilterOptions {
    /// Whether the filter implements independent random loss.
    pub(super) losses: bool,
    /// The NFQUEUE for faults emulated in user space, if any.
    pub(super) queue: Option<u16>,
}

impl FilterRuleBuilder {
    /// Returns the filter rules for `links`. `needs_queue` tells which qualities need emulation in
    /// user space.
    pub(super) fn build_rules(
        &mut self,
        links: &BTreeMap<AddressPair, LinkQuality>,
        options: PacketFilterOptions,
        needs_queue: impl Fn(&LinkQuality) -> bool,
    ) -> Vec<FilterRule> {
        let mut rules = Vec::new();
        for (pair, quality) in links.iter().filter(|(_, quality)| !quality.cut) {
            if !quality.cut_ports.is_empty() {
                rules.push(FilterRule::Ports(*pair, quality.cut_ports.clone()));
            }
            if quality.refuse {
                rules.push(FilterRule::Refuse(*pair));
            }
        }
        rules.extend(self.build_tcp_reset_rules(links));
        for (pair, quality) in links.iter().filter(|(_, quality)| !quality.cut) {
            rules.extend(quality.mtu.map(|mtu| FilterRule::TooLarge(*pair, mtu)));
            rules.extend(
                (options.losses && quality.loss_ppm > 0)
                    .then_some(FilterRule::Lose(*pair, quality.loss_ppm)),
            );
            rules.extend(
                options
                    .queue
                    .filter(|_| needs_queue(quality))
                    .map(|number| FilterRule::Queue(*pair, number)),
            );
        }
        rules
    }

    fn build_tcp_reset_rules(
        &mut self,
        links: &BTreeMap<AddressPair, LinkQuality>,
    ) -> Vec<FilterRule> {
        let mut requested: BTreeMap<AddressPair, u32> = BTreeMap::new();
        for ((from, to), quality) in links {
            *requested.entry((*from.min(to), *from.max(to))).or_default() += quality.resets;
        }
        for (pair, resets) in &mut self.resets {
            resets.n_requested = resets.n_requested.min(requested.get(pair).copied().unwrap_or(0));
        }
        for (pair, now) in requested.into_iter().filter(|(_, now)| *now > 0) {
            let resets = self.resets.entry(pair).or_default();
            if now > resets.n_requested {
                (resets.n_requested, resets.epoch) = (now, resets.epoch + 1);
            }
        }
        let active = self.resets.iter().filter(|(_, resets)| resets.n_requested > 0);
        active.map(|(pair, resets)| FilterRule::Reset(*pair, resets.epoch)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const ONE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
    const OTHER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);
    const ALL: PacketFilterOptions = PacketFilterOptions { losses: true, queue: Some(0) };

    fn links(quality: LinkQuality) -> BTreeMap<AddressPair, LinkQuality> {
        BTreeMap::from([((ONE, OTHER), quality)])
    }

    fn epochs(rules: &[FilterRule]) -> Vec<u32> {
        let epoch = |rule: &FilterRule| match rule {
            FilterRule::Reset(pair, epoch) => {
                assert_eq!(*pair, (ONE, OTHER));
                Some(*epoch)
            }
            _ => None,
        };
        rules.iter().filter_map(epoch).collect()
    }

    #[test]
    fn rules_follow_the_documented_fault_order() {
        let quality = LinkQuality {
            cut_ports: BTreeSet::from([80, 443]),
            refuse: true,
            mtu: Some(1200),
            loss_ppm: 100_000,
            delay_us: 5,
            ..LinkQuality::default()
        };
        let mut lines = String::new();
        for rule in FilterRuleBuilder::default().build_rules(&links(quality), ALL, |_| true) {
            rule.write("C", &mut lines);
        }
        insta::assert_snapshot!(lines, @r"
        -A C -s 10.0.0.1 -d 10.0.0.2 -p tcp -m multiport --ports 80,443 -j DROP
        -A C -s 10.0.0.1 -d 10.0.0.2 -p udp -m multiport --ports 80,443 -j DROP
        -A C -s 10.0.0.1 -d 10.0.0.2 -p tcp ! --tcp-flags RST RST -j REJECT --reject-with tcp-reset
        -A C -s 10.0.0.1 -d 10.0.0.2 -m length --length 1201:65535 -j DROP
        -A C -s 10.0.0.1 -d 10.0.0.2 -m statistic --mode random --probability 0.100000 -j DROP
        -A C -s 10.0.0.1 -d 10.0.0.2 -j NFQUEUE --queue-num 0
        ");
    }

    #[test]
    fn a_rise_of_the_resets_begins_an_epoch_and_a_heal_does_not() {
        let resets = |resets| links(LinkQuality { resets, ..LinkQuality::default() });
        let mut book = FilterRuleBuilder::default();
        let mut after = |n| epochs(&book.build_rules(&resets(n), ALL, |_| false));
        assert_eq!([after(1), after(1), after(2)], [[1], [1], [2]]);
        assert_eq!(after(1), [2], "connections opened since the second reset live on");
        assert_eq!((after(0), after(1)), (vec![], vec![3]));
    }

    #[test]
    fn reset_distinguishes_old_connections_by_connmark() {
        let mut lines = String::new();
        FilterRule::Reset((ONE, OTHER), 3).write("C", &mut lines);
        insta::assert_snapshot!(lines, @r"
        -A C -s 10.0.0.1 -d 10.0.0.2 -p tcp --syn -j CONNMARK --set-mark 3
        -A C -s 10.0.0.2 -d 10.0.0.1 -p tcp --syn -j CONNMARK --set-mark 3
        -A C -s 10.0.0.1 -d 10.0.0.2 -p tcp ! --tcp-flags RST RST -m connmark ! --mark 3 -j REJECT --reject-with tcp-reset
        -A C -s 10.0.0.2 -d 10.0.0.1 -p tcp ! --tcp-flags RST RST -m connmark ! --mark 3 -j REJECT --reject-with tcp-reset
        ");
    }

    #[test]
    fn a_link_that_is_cut_needs_no_other_rule() {
        let quality = LinkQuality { loss_ppm: 5, ..LinkQuality::cut() };
        assert_eq!(FilterRuleBuilder::default().build_rules(&links(quality), ALL, |_| true), []);
    }

    #[test]
    fn splits_ports_at_the_multiport_limit() {
        let mut lines = String::new();
        FilterRule::Ports((ONE, OTHER), (1..=16).collect()).write("C", &mut lines);
        assert_eq!(lines.lines().count(), 4);
        assert!(lines.lines().last().unwrap().ends_with("--ports 16 -j DROP"));
    }
}
