//! Cuts links with nf_tables over netlink, without the `nft` program. It uses the table `squall`
//! (family ip) and the chain `cuts` at the forward hook, with one rule per directed link.
//!
//! Each change is one nfnetlink batch that creates the table and chain if needed, flushes the chain
//! and adds the rules. The kernel applies a batch atomically (`nf_tables_commit`).
//! `nft list table ip squall` shows the rules as `ip saddr 10.0.0.1 ip daddr 10.0.0.2 counter
//! drop`.

use std::net::Ipv4Addr;

use super::{BlockedAddressPairs, DropCountsByAddressPair, LinkBackEnd};
use crate::Result;
use crate::netlink::NetlinkSocket;
use crate::netlink::socket::{APPEND, CREATE, DUMP};
use crate::netlink::wire::{self, NetlinkMessage, NetlinkReply};
use crate::ordered::CollectByInsertion;

const TABLE: &str = "squall";
const CHAIN: &str = "cuts";

// Constants from linux/netfilter/nfnetlink.h.
const SUBSYSTEM: u16 = 10;
const BATCH_BEGIN: u16 = 16;
const BATCH_END: u16 = 17;
const HEADER_BYTES: usize = 4;

// Message types and attributes from linux/netfilter/nf_tables.h.
const NEW_TABLE: u16 = 0;
const DELETE_TABLE: u16 = 2;
const NEW_CHAIN: u16 = 3;
const NEW_RULE: u16 = 6;
const GET_RULE: u16 = 7;
const DELETE_RULE: u16 = 8;
const TABLE_NAME: u16 = 1;
const CHAIN_TABLE: u16 = 1;
const CHAIN_NAME: u16 = 3;
const CHAIN_HOOK: u16 = 4;
const CHAIN_POLICY: u16 = 5;
const CHAIN_TYPE: u16 = 7;
const HOOK_NUMBER: u16 = 1;
const HOOK_PRIORITY: u16 = 2;
const RULE_TABLE: u16 = 1;
const RULE_CHAIN: u16 = 2;
const RULE_EXPRESSIONS: u16 = 4;
const LIST_ELEMENT: u16 = 1;
const EXPRESSION_NAME: u16 = 1;
const EXPRESSION_DATA: u16 = 2;
const PAYLOAD_DREG: u16 = 1;
const PAYLOAD_BASE: u16 = 2;
const PAYLOAD_OFFSET: u16 = 3;
const PAYLOAD_LENGTH: u16 = 4;
const CMP_SREG: u16 = 1;
const CMP_OP: u16 = 2;
const CMP_DATA: u16 = 3;
const IMMEDIATE_DREG: u16 = 1;
const IMMEDIATE_DATA: u16 = 2;
const DATA_VALUE: u16 = 1;
const DATA_VERDICT: u16 = 2;
const VERDICT_CODE: u16 = 1;
const COUNTER_PACKETS: u16 = 2;

const FORWARD: u32 = 2;
const PRIORITY_FILTER: u32 = 0;
const ACCEPT: u32 = 1;
const DROP: u32 = 0;
const NETWORK_HEADER: u32 = 1;
const EQUAL: u32 = 0;
const REGISTER_VERDICT: u32 = 0;
const REGISTER_1: u32 = 1;
/// Offset of the source address in the IPv4 header (RFC 791, section 3.1).
const SOURCE_OFFSET: u32 = 12;
/// Offset of the destination address in the IPv4 header.
const DESTINATION_OFFSET: u32 = 16;

pub(super) struct NftablesBackEnd {
    netlink: NetlinkSocket,
}

impl NftablesBackEnd {
    /// Opens the netfilter socket; the first change creates the table and chain.
    pub(super) fn open() -> Result<NftablesBackEnd> {
        Ok(NftablesBackEnd { netlink: NetlinkSocket::open_netfilter()? })
    }

    fn commit(&mut self, action: &str, changes: Vec<NetlinkMessage>) -> Result<()> {
        let last_change = changes.len();
        let mut batch = vec![
            NetlinkMessage::new(BATCH_BEGIN, 0)
                .append_struct(&encode_nfgenmsg(libc::AF_UNSPEC, SUBSYSTEM)),
        ];
        batch.extend(changes);
        batch.push(
            NetlinkMessage::new(BATCH_END, 0)
                .append_struct(&encode_nfgenmsg(libc::AF_UNSPEC, SUBSYSTEM)),
        );
        self.netlink.send_batch_and_await_ack(action, batch, last_change).map(drop)
    }
}

impl LinkBackEnd for NftablesBackEnd {
    fn replace_cuts(&mut self, cuts: &BlockedAddressPairs) -> Result<()> {
        let mut changes = vec![
            nft_message(NEW_TABLE, CREATE).text(TABLE_NAME, TABLE),
            nft_message(NEW_CHAIN, CREATE)
                .text(CHAIN_TABLE, TABLE)
                .text(CHAIN_NAME, CHAIN)
                .nest(CHAIN_HOOK, |hook| {
                    hook.be32(HOOK_NUMBER, FORWARD).be32(HOOK_PRIORITY, PRIORITY_FILTER)
                })
                .be32(CHAIN_POLICY, ACCEPT)
                .text(CHAIN_TYPE, "filter"),
            nft_message(DELETE_RULE, 0).text(RULE_TABLE, TABLE).text(RULE_CHAIN, CHAIN),
        ];
        changes.extend(cuts.iter().map(|&(from, to)| drop_rule_message(from, to)));
        self.commit("change the nftables table `squall`", changes)
    }

    fn installed_cuts(&mut self) -> Result<DropCountsByAddressPair> {
        let request = nft_message(GET_RULE, DUMP).text(RULE_TABLE, TABLE).text(RULE_CHAIN, CHAIN);
        let rules = self.netlink.request("list the nftables table `squall`", request)?;
        Ok(rules.iter().filter_map(parse_drop_rule).collect_btree())
    }

    fn remove(&mut self) {
        let _ = self.commit(
            "remove the nftables table `squall`",
            vec![nft_message(DELETE_TABLE, 0).text(TABLE_NAME, TABLE)],
        );
    }
}

/// Encodes a `struct nfgenmsg`: family, version and big-endian resource ID.
fn encode_nfgenmsg(family: libc::c_int, resource: u16) -> [u8; HEADER_BYTES] {
    let [high, low] = resource.to_be_bytes();
    [family as u8, 0, high, low]
}

fn nft_message(kind: u16, flags: u16) -> NetlinkMessage {
    NetlinkMessage::new(SUBSYSTEM << 8 | kind, flags)
        .append_struct(&encode_nfgenmsg(libc::AF_INET, 0))
}

fn drop_rule_message(from: Ipv4Addr, to: Ipv4Addr) -> NetlinkMessage {
    nft_message(NEW_RULE, CREATE | APPEND).text(RULE_TABLE, TABLE).text(RULE_CHAIN, CHAIN).nest(
        RULE_EXPRESSIONS,
        |rule| {
            let rule =
                match_address(match_address(rule, SOURCE_OFFSET, from), DESTINATION_OFFSET, to);
            let rule = add_expression(rule, "counter", |counter| counter);
            add_expression(rule, "immediate", |immediate| {
                immediate.be32(IMMEDIATE_DREG, REGISTER_VERDICT).nest(IMMEDIATE_DATA, |data| {
                    data.nest(DATA_VERDICT, |verdict| verdict.be32(VERDICT_CODE, DROP))
                })
            })
        },
    )
}

fn match_address(rule: NetlinkMessage, offset: u32, address: Ipv4Addr) -> NetlinkMessage {
    let rule = add_expression(rule, "payload", |payload| {
        payload
            .be32(PAYLOAD_DREG, REGISTER_1)
            .be32(PAYLOAD_BASE, NETWORK_HEADER)
            .be32(PAYLOAD_OFFSET, offset)
            .be32(PAYLOAD_LENGTH, address.octets().len() as u32)
    });
    add_expression(rule, "cmp", |compare| {
        compare
            .be32(CMP_SREG, REGISTER_1)
            .be32(CMP_OP, EQUAL)
            .nest(CMP_DATA, |data| data.address(DATA_VALUE, address))
    })
}

fn add_expression(
    rule: NetlinkMessage,
    name: &str,
    build: impl FnOnce(NetlinkMessage) -> NetlinkMessage,
) -> NetlinkMessage {
    rule.nest(LIST_ELEMENT, |element| {
        element.text(EXPRESSION_NAME, name).nest(EXPRESSION_DATA, build)
    })
}

/// Parses a rule built by [`drop_rule_message`] into its source, destination and packet count.
fn parse_drop_rule(reply: &NetlinkReply) -> Option<((Ipv4Addr, Ipv4Addr), Option<u64>)> {
    let mut addresses = Vec::new();
    let mut packets = None;
    for (_, element) in wire::attributes(reply.attributes(HEADER_BYTES).find(RULE_EXPRESSIONS)?) {
        let name = wire::attributes(element).find(EXPRESSION_NAME)?;
        let data = wire::attributes(element).find(EXPRESSION_DATA).unwrap_or_default();
        match name {
            b"cmp\0" => {
                let value =
                    wire::attributes(wire::attributes(data).find(CMP_DATA)?).find(DATA_VALUE)?;
                addresses.push(Ipv4Addr::from(<[u8; 4]>::try_from(value).ok()?));
            }
            b"counter\0" => {
                packets = wire::attributes(data)
                    .find(COUNTER_PACKETS)
                    .and_then(|count| count.try_into().ok())
                    .map(u64::from_be_bytes)
            }
            _ => {}
        }
    }
    let [from, to] = addresses[..] else { return None };
    Some(((from, to), packets))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_back_the_rule_it_writes() {
        let pair = (Ipv4Addr::new(10, 0, 0, 1), Ipv4Addr::new(10, 0, 0, 2));
        let sent = wire::parse_messages(&drop_rule_message(pair.0, pair.1).finish(0, 1));
        assert_eq!(parse_drop_rule(&sent[0]), Some((pair, None)));
    }

    #[test]
    fn ignores_a_rule_of_another_form() {
        let other = nft_message(NEW_RULE, 0)
            .nest(RULE_EXPRESSIONS, |rule| match_address(rule, SOURCE_OFFSET, Ipv4Addr::LOCALHOST));
        assert_eq!(parse_drop_rule(&wire::parse_messages(&other.finish(0, 1))[0]), None);
    }
}
