//! Reads the kernel's network counters in a node's namespace.

use squall_nemeses::netns;

use crate::host::sandbox::NetworkEndpoint;

/// Returns the number of TCP segments that `node` has retransmitted.
pub(super) fn read_retransmits(node: &NetworkEndpoint) -> Option<u64> {
    let namespace = netns::open(&node.namespace).ok()?;
    let table =
        netns::in_namespace(&namespace, || std::fs::read_to_string("/proc/thread-self/net/snmp"))
            .ok()?
            .ok()?;
    parse_snmp_counter(&table, "Tcp:", "RetransSegs")
}

/// Parses one counter from `/proc/net/snmp`, which has a line of names and a line of values for
/// each protocol (proc(5)).
fn parse_snmp_counter(table: &str, protocol: &str, name: &str) -> Option<u64> {
    let mut lines = table.lines().filter(|line| line.starts_with(protocol));
    let (names, numbers) = (lines.next()?, lines.next()?);
    let index = names.split_whitespace().position(|word| word == name)?;
    numbers.split_whitespace().nth(index)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::parse_snmp_counter;

    #[test]
    fn finds_retransmitted_segments_in_the_kernels_table() {
        let table = "Ip: Forwarding DefaultTTL\nIp: 1 64\nTcp: RtoMin RetransSegs InErrs\nTcp: 200 17 3\nUdp: A\nUdp: 1\n";
        assert_eq!(parse_snmp_counter(table, "Tcp:", "RetransSegs"), Some(17));
        assert_eq!(parse_snmp_counter(table, "Tcp:", "Nothing"), None);
        assert_eq!(parse_snmp_counter("Tcp: RetransSegs", "Tcp:", "RetransSegs"), None);
    }
}
