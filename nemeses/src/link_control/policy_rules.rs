//! Cuts links with policy routing rules (`from A to B blackhole`), for kernels and users without a
//! packet filter.
//!
//! Rules can only be changed one at a time, so the cuts are double-buffered in two banks, and a
//! single rule selects the active bank:
//!
//! ```text
//!  1000  goto 1200            the switch: there = bank B is in force, absent = bank A
//!  1100  from A to B blackhole …                  bank A
//!  1101  goto 1300
//!  1200  nop
//!  1201  from A to B blackhole …                  bank B
//!  1300  nop
//! ```
//!
//! A change fills the inactive bank and then adds or deletes the switch rule, which is the atomic
//! step. The old bank keeps its rules until the next change, because a lookup in progress must
//! still see all of them. The banks are read from the kernel each time, so a change that failed
//! halfway cannot affect the next.
//!
//! The router looks up a route for every forwarded packet, so a cut applies from the next packet.
//! `blackhole` drops without an ICMP error (`ip_error`, case `EINVAL`).

use std::net::Ipv4Addr;
use std::path::Path;

use super::{BlockedAddressPairs, DropCountsByAddressPair, LinkBackEnd};
use crate::netlink::NetlinkSocket;
use crate::netlink::socket::{CREATE, DUMP};
use crate::netlink::wire::{NetlinkMessage, NetlinkReply};
use crate::ordered::CollectByInsertion;
use crate::{Error, Result};

const SWITCH: u32 = 1000;
const BANK_A: u32 = 1100;
const SKIP_B: u32 = 1101;
const ENTRY_B: u32 = 1200;
const BANK_B: u32 = 1201;
const END: u32 = 1300;

/// Protocol number that identifies Squall's rules; no routing daemon uses it (linux/rtnetlink.h,
/// `RTPROT_…`).
const SQUALL_PROTOCOL: u8 = 83;

// Constants from linux/fib_rules.h.
const HEADER_BYTES: usize = 12;
const GOTO: u8 = 2;
const NOP: u8 = 3;
const BLACKHOLE: u8 = 6;
const ATTRIBUTE_TO: u16 = 1;
const ATTRIBUTE_FROM: u16 = 2;
const ATTRIBUTE_GOTO: u16 = 4;
const ATTRIBUTE_PRIORITY: u16 = 6;
const ATTRIBUTE_PROTOCOL: u16 = 21;

/// Number of routing rules sent per netlink datagram. At 64 bytes each, they fit easily in a socket
/// buffer (at least 200 KiB). An update may span several datagrams, because a single rule activates
/// it afterwards.
const RULES_PER_DATAGRAM: usize = 512;

/// Directory of the per-interface IPv4 sysctls of the reading thread's namespace.
const INTERFACE_SYSCTL_DIR: &str = "/proc/sys/net/ipv4/conf";

pub(super) struct PolicyRulesBackEnd {
    netlink: NetlinkSocket,
}

/// A policy routing rule installed by this back end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RoutingRule {
    priority: u32,
    action: RoutingAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RoutingAction {
    Goto(u32),
    Nop,
    Blackhole(Ipv4Addr, Ipv4Addr),
}

impl PolicyRulesBackEnd {
    /// Removes leftover routing rules and sets up two empty rule sets. An update fills the inactive
    /// set and then switches to it atomically.
    pub(super) fn open() -> Result<PolicyRulesBackEnd> {
        disable_reverse_path_filter(Path::new(INTERFACE_SYSCTL_DIR))?;
        let mut opened = PolicyRulesBackEnd { netlink: NetlinkSocket::open()? };
        opened.clear()?;
        // Add the jump targets first, because the kernel skips a `goto` without a target.
        for rule in [
            RoutingRule { priority: END, action: RoutingAction::Nop },
            RoutingRule { priority: ENTRY_B, action: RoutingAction::Nop },
            RoutingRule { priority: SKIP_B, action: RoutingAction::Goto(END) },
        ] {
            opened.change_rules(libc::RTM_NEWRULE, &[rule])?;
        }
        Ok(opened)
    }

    fn clear(&mut self) -> Result<()> {
        let rules = self.list_rules()?;
        self.change_rules(libc::RTM_DELRULE, &rules)
    }

    fn list_rules(&mut self) -> Result<Vec<RoutingRule>> {
        let request =
            NetlinkMessage::new(libc::RTM_GETRULE, DUMP).append_struct(&encode_rule_header(NOP, 0));
        let replies = self.netlink.request("list policy routing rules", request)?;
        Ok(replies.iter().filter_map(parse_rule).collect())
    }

    /// Adds (`RTM_NEWRULE`) or deletes (`RTM_DELRULE`) rules; not atomic.
    fn change_rules(&mut self, kind: u16, rules: &[RoutingRule]) -> Result<()> {
        let flags = if kind == libc::RTM_NEWRULE { CREATE } else { 0 };
        for batch in rules.chunks(RULES_PER_DATAGRAM) {
            let messages = batch.iter().map(|rule| rule_message(kind, flags, rule)).collect();
            self.netlink.batch("change policy routing rules", messages)?;
        }
        Ok(())
    }
}

impl LinkBackEnd for PolicyRulesBackEnd {
    fn replace_cuts(&mut self, cuts: &BlockedAddressPairs) -> Result<()> {
        let rules = self.list_rules()?;
        let switch = RoutingRule { priority: SWITCH, action: RoutingAction::Goto(ENTRY_B) };
        let b_in_force = rules.contains(&switch);
        let idle = if b_in_force { BANK_A } else { BANK_B };
        let stale: Vec<RoutingRule> =
            rules.into_iter().filter(|rule| rule.priority == idle).collect();
        self.change_rules(libc::RTM_DELRULE, &stale)?;
        let fresh: Vec<RoutingRule> = cuts
            .iter()
            .map(|&(from, to)| RoutingRule {
                priority: idle,
                action: RoutingAction::Blackhole(from, to),
            })
            .collect();
        self.change_rules(libc::RTM_NEWRULE, &fresh)?;
        self.change_rules(if b_in_force { libc::RTM_DELRULE } else { libc::RTM_NEWRULE }, &[switch])
    }

    fn installed_cuts(&mut self) -> Result<DropCountsByAddressPair> {
        let rules = self.list_rules()?;
        let in_force =
            if rules.iter().any(|rule| rule.priority == SWITCH) { BANK_B } else { BANK_A };
        let cuts = rules.iter().filter(|rule| rule.priority == in_force).filter_map(|rule| {
            match rule.action {
                RoutingAction::Blackhole(from, to) => Some(((from, to), None)),
                RoutingAction::Goto(_) | RoutingAction::Nop => None,
            }
        });
        Ok(cuts.collect_btree())
    }

    fn remove(&mut self) {
        let _ = self.clear();
    }
}

/// Disables `rp_filter`, which also checks that the reply is routable and so would turn a one-way
/// cut into a two-way cut. The kernel uses the maximum of the interface's value and that of `all`.
fn disable_reverse_path_filter(interfaces: &Path) -> Result<()> {
    let what = || format!("read {}", interfaces.display());
    for interface in interfaces.read_dir().map_err(Error::wrap_os_error(what()))? {
        let setting = interface.map_err(Error::wrap_os_error(what()))?.path().join("rp_filter");
        let is_off = || std::fs::read_to_string(&setting).is_ok_and(|value| value.trim() == "0");
        if !is_off() {
            let _ = std::fs::write(&setting, "0");
            if !is_off() {
                return Err(Error::Unusable(format!(
                    "cannot set {} to 0; with reverse path filtering on, a one-way partition \
                     would block both directions",
                    setting.display()
                )));
            }
        }
    }
    Ok(())
}

/// Encodes a `struct fib_rule_hdr`: family, destination and source prefix lengths, TOS, table, two
/// reserved bytes, action and flags.
fn encode_rule_header(action: u8, address_bits: u8) -> [u8; HEADER_BYTES] {
    [libc::AF_INET as u8, address_bits, address_bits, 0, 0, 0, 0, action, 0, 0, 0, 0]
}

fn rule_message(kind: u16, flags: u16, rule: &RoutingRule) -> NetlinkMessage {
    let (action, address_bits) = match rule.action {
        RoutingAction::Goto(_) => (GOTO, 0),
        RoutingAction::Nop => (NOP, 0),
        RoutingAction::Blackhole(..) => (BLACKHOLE, 32),
    };
    let message = NetlinkMessage::new(kind, flags)
        .append_struct(&encode_rule_header(action, address_bits))
        .u32(ATTRIBUTE_PRIORITY, rule.priority)
        .attribute(ATTRIBUTE_PROTOCOL, &[SQUALL_PROTOCOL]);
    match rule.action {
        RoutingAction::Goto(target) => message.u32(ATTRIBUTE_GOTO, target),
        RoutingAction::Nop => message,
        RoutingAction::Blackhole(from, to) => {
            message.address(ATTRIBUTE_FROM, from).address(ATTRIBUTE_TO, to)
        }
    }
}

/// Parses a rule built by [`rule_message`]; returns `None` for rules that Squall did not install.
fn parse_rule(reply: &NetlinkReply) -> Option<RoutingRule> {
    let find = |kind| reply.attributes(HEADER_BYTES).find(kind);
    let number = |kind| find(kind)?.try_into().ok().map(u32::from_ne_bytes);
    let address =
        |kind| find(kind)?.try_into().ok().map(<[u8; 4]>::into).map(|address: Ipv4Addr| address);
    if find(ATTRIBUTE_PROTOCOL)? != [SQUALL_PROTOCOL] {
        return None;
    }
    let action = match *reply.body.get(7)? {
        GOTO => RoutingAction::Goto(number(ATTRIBUTE_GOTO)?),
        NOP => RoutingAction::Nop,
        BLACKHOLE => RoutingAction::Blackhole(address(ATTRIBUTE_FROM)?, address(ATTRIBUTE_TO)?),
        _ => return None,
    };
    Some(RoutingRule { priority: number(ATTRIBUTE_PRIORITY)?, action })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netlink::wire;

    #[test]
    fn reads_back_the_rules_it_writes() {
        for action in [
            RoutingAction::Goto(END),
            RoutingAction::Nop,
            RoutingAction::Blackhole([10, 0, 0, 1].into(), [10, 0, 0, 2].into()),
        ] {
            let rule = RoutingRule { priority: 7, action };
            let sent =
                wire::parse_messages(&rule_message(libc::RTM_NEWRULE, CREATE, &rule).finish(0, 1));
            assert_eq!(parse_rule(&sent[0]), Some(rule));
        }
    }

    #[test]
    fn leaves_the_rules_of_others_alone() {
        let other = NetlinkMessage::new(libc::RTM_NEWRULE, 0)
            .append_struct(&encode_rule_header(NOP, 0))
            .u32(ATTRIBUTE_PRIORITY, END)
            .attribute(ATTRIBUTE_PROTOCOL, &[2]);
        assert_eq!(parse_rule(&wire::parse_messages(&other.finish(0, 1))[0]), None);
    }

    #[test]
    fn refuses_a_reverse_path_filter_that_stays_on() {
        let interfaces = tempfile::tempdir().unwrap();
        let all = interfaces.path().join("all");
        std::fs::create_dir(&all).unwrap();
        std::fs::write(all.join("rp_filter"), "2\n").unwrap();
        disable_reverse_path_filter(interfaces.path()).unwrap();
        assert_eq!(std::fs::read_to_string(all.join("rp_filter")).unwrap(), "0");
        // A directory in place of the sysctl file cannot be read or written, even by root.
        std::fs::create_dir_all(interfaces.path().join("veth/rp_filter")).unwrap();
        assert!(
            disable_reverse_path_filter(interfaces.path())
                .unwrap_err()
                .to_string()
                .contains("a one-way partition would block both directions")
        );
    }
}
