//! Reads the kernel's network counters in a node's namespace.

use squall_nemeses::netns;

use crate::sandbox::Address;

/// Returns the number of TCP segments that `node` has retransmitted.
pub(super) fn retransmits(node: &Address) -> Option<u64> {
    let namespace = netns::open(&node.namespace).ok()?;
    let table =
        netns::in_namespace(&namespace, || std::fs::read_to_string("/proc/thread-self/net/snmp"))
            .ok()?
            .ok()?;
    column(&table, "Tcp:", "RetransSegs")
}

/// Parses one counter from `/proc/net/snmp`, which has a line of names and a line of values for
/// each protocol (proc(5)).
fn column(table: &str, protocol: &str, name: &str) -> Option<u64> {
    let mut lines = table.lines().filter(|line| line.starts_with(protocol));
    let (names, numbers) = (lines.next()?, lines.next()?);
    let place = names.split_whitespace().position(|word| word == name)?;
    numbers.split_whitespace().nth(place)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::column;

    #[test]
    fn finds_retransmitted_segments_in_the_kernels_table() {
        let table = "Ip: Forwarding DefaultTTL\nIp: 1 64\nTcp: RtoMin RetransSegs InErrs\nTcp: 200 17 3\nUdp: A\nUdp: 1\n";
        assert_eq!(column(table, "Tcp:", "RetransSegs"), Some(17));
        assert_eq!(column(table, "Tcp:", "Nothing"), None);
        assert_eq!(column("Tcp: RetransSegs", "Tcp:", "RetransSegs"), None);
    }
}
