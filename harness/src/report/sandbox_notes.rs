//! Produces notes on properties of the sandbox that may explain a verdict.

use squall_checker::history::History;
use squall_checker::verdict::Verdict;

use super::evidence::ReportEvidence;
use super::hints::plan_has_cluster_file;
use super::losses;

const UNICAST_ONLY: &str = "nodes can reach each other only by IPv4 unicast; if the store discovers its peers by \
     multicast, broadcast or IPv6, pass it `$PEERS` instead";

/// Returns notes on how the sandbox may have caused `verdict`. For example, a node lost its
/// temporary files, or the cluster did not start, possibly because the network supports only
/// unicast.
pub(super) fn notes_for_verdict(
    history: &History,
    evidence: &ReportEvidence,
    verdict: Verdict,
) -> Vec<String> {
    let header = history.header.as_ref();
    let has_peers = plan_has_cluster_file(header) && header.is_some_and(|it| it.nodes.len() > 1);
    match verdict {
        Verdict::Invalid => losses::describe_lost_temporary_files(&evidence.losses),
        // The cluster did not start.
        Verdict::HarnessError if has_peers && history.operations.is_empty() => {
            vec![UNICAST_ONLY.into()]
        }
        _ => Vec::new(),
    }
}
