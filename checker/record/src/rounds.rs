//! The record of one round of the fault `rounds`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Where a round cut its leader off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RoundCut {
    /// Before its first packet.
    First,
    /// After a number of packets.
    Counted,
    /// When a write was acknowledged.
    Acknowledged,
    /// In the middle of a large transfer.
    Transfer,
    /// After it has had time to serve.
    Long,
}

/// One round, as it is recorded when it ends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundRecord {
    /// The `id` of the bout.
    pub fault: u64,
    /// The round's number in the plan.
    pub number: u32,
    /// When the round began.
    pub began_ns: u64,
    /// The nodes that could talk.
    pub majority: Vec<String>,
    /// The node that was restarted just before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarted: Option<String>,
    /// The node that was cut off, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Whether that node had said that it leads.
    #[serde(default)]
    pub leads: bool,
    /// Where it was cut off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut: Option<RoundCut>,
    /// The most packets that it sent to one follower before that.
    #[serde(default)]
    pub packets: u64,
    /// The writes that were acknowledged during the round.
    #[serde(default)]
    pub acknowledged: u64,
    /// The most writes that the node was to get after the cut.
    #[serde(default)]
    pub branch: u32,
    /// The packets that were sent between the majority and the other nodes.
    #[serde(default)]
    pub stopped: u64,
    /// Whether none of those passed, according to the network's counters.
    pub ok: bool,
}

/// Formats the round as in `n1, n3 could talk; n3 led, and was cut off after 2 packets`.
impl fmt::Display for RoundRecord {
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |n: u64, noun: &str| format!("{n} {noun}{}", if n == 1 { "" } else { "s" });
        if let Some(node) = &self.restarted {
            write!(text, "{node} restarted; ")?;
        }
        write!(text, "{} could talk; ", self.majority.join(", "))?;
        let (Some(node), Some(cut)) = (&self.node, self.cut) else {
            return text.write_str("no node was cut off");
        };
        let role = if self.leads { " led, and" } else { "" };
        write!(text, "{node}{role} was cut off ")?;
        match cut {
            RoundCut::First => text.write_str("before its first packet as leader")?,
            RoundCut::Long => text.write_str("after it had time to serve")?,
            RoundCut::Counted | RoundCut::Acknowledged | RoundCut::Transfer => {
                write!(text, "after {}", count(self.packets, "packet"))?;
            }
        }
        if self.branch > 0 {
            text.write_str("; clients then tried to write there")?;
        }
        if self.acknowledged > 0 {
            let writes = count(self.acknowledged, "write");
            write!(text, "; the cluster acknowledged {writes} in this round")?;
        }
        Ok(())
    }
}
