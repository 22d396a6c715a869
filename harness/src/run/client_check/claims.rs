//! Proposes the cluster file fields that state what a store claims: `survives` and
//! `every_node_serves`. The self-test cannot verify a claim, so the user decides.

use super::steps::ClientSelfTest;
use super::{SelfTestOutcome, SelfTestStep, format_proposal};
use crate::stores::cluster_file::{CONCURRENT_KILLS, ClusterFile};

impl ClientSelfTest<'_> {
    /// Returns the steps that compare `file` with what the client and the store can do. `reads` is
    /// the outcome of reading from every node.
    pub(super) async fn check_claims(
        &self,
        file: &ClusterFile,
        reads: &SelfTestOutcome,
    ) -> Vec<SelfTestStep> {
        let operations = self.check_optional_operations(file).await;
        let survives = propose_survives(file, self.full_restart.get().is_some());
        let steps = [
            ("the operations that the client implements", Some(operations)),
            ("the faults that the store survives", Some(survives)),
            ("that every node serves clients", propose_every_node_serves(file, reads)),
            ("how the store recovers", propose_recovery(file, self.cluster.members().len())),
        ];
        let to_step = |(what, result): (&str, Option<_>)| {
            Some(SelfTestStep {
                tried: format!("the cluster file declares {what}"),
                result: result?,
            })
        };
        steps.into_iter().filter_map(to_step).collect()
    }
}

/// Proposes `survives` for a file that has none. `is_durable` is whether a write survived a restart
/// of all nodes.
fn propose_survives(file: &ClusterFile, is_durable: bool) -> SelfTestOutcome {
    let is_disclaimed = |kind: &str| file.is_disclaimed(kind);
    let mut faults = match (is_durable && !is_disclaimed("kill"), is_disclaimed("power")) {
        (false, _) => vec![],
        (true, true) => vec![CONCURRENT_KILLS],
        (true, false) => vec!["power", "torn", "fsync"],
    };
    faults.push("clock");
    faults.retain(|kind| !is_disclaimed(kind));
    if faults.is_empty() || !file.survives.is_empty() {
        return SelfTestOutcome::Fine;
    }
    let purpose = "with those faults that the store claims to survive, so that runs inject them";
    SelfTestOutcome::Note(format_proposal(purpose, &format!("survives = {faults:?}")))
}

/// Proposes `every_node_serves` if the file lacks it. `reads` is the outcome of reading from every
/// node. Returns `None` if there is nothing to report.
fn propose_every_node_serves(
    file: &ClusterFile,
    reads: &SelfTestOutcome,
) -> Option<SelfTestOutcome> {
    let purpose = "if every node must serve clients, so that runs report a node that stops";
    (*reads == SelfTestOutcome::Fine && !file.every_node_serves)
        .then(|| SelfTestOutcome::Note(format_proposal(purpose, "every_node_serves = true")))
}

/// Proposes the promises to recover, unless the file has decided on one of them.
fn propose_recovery(file: &ClusterFile, n_nodes: usize) -> Option<SelfTestOutcome> {
    let purpose =
        "if the store must recover from faults unaided, so that runs report it if it does not";
    let lines = ["accepts_writes_again = true", "replicas_converge = true"];
    let lines = &lines[usize::from(file.every_node_serves)..if n_nodes > 1 { 2 } else { 1 }];
    (file.accepts_writes_again.is_none() && !file.replicas_converge && !lines.is_empty())
        .then(|| SelfTestOutcome::Note(format_proposal(purpose, &lines.join("\n               "))))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the line that a note proposes.
    fn proposed_line(outcome: SelfTestOutcome) -> String {
        let SelfTestOutcome::Note(note) = outcome else { return String::new() };
        note.lines().last().unwrap_or_default().trim().to_owned()
    }

    #[test]
    fn a_proposed_line_respects_the_file_and_can_be_added_to_it() {
        let parse = |fields: &str| {
            ClusterFile::from_toml(&format!("port = 1\nrun = 'x'\nclient = 'x'\n{fields}")).unwrap()
        };
        for (fields, is_durable, expected) in [
            ("", true, r#"survives = ["power", "torn", "fsync", "clock"]"#),
            ("", false, r#"survives = ["clock"]"#),
            ("disclaims = ['clock', 'fsync']", true, r#"survives = ["power", "torn"]"#),
            ("disclaims = ['power']", true, r#"survives = ["concurrent-kills", "clock"]"#),
            ("survives = ['power']", true, ""),
        ] {
            let line = proposed_line(propose_survives(&parse(fields), is_durable));
            assert_eq!(line, expected);
            parse(&format!("{fields}\n{line}"));
        }
        let served = SelfTestOutcome::Fine;
        let line = proposed_line(propose_every_node_serves(&parse(""), &served).unwrap());
        assert_eq!(propose_every_node_serves(&parse(&line), &served), None);
        let refused = SelfTestOutcome::NotObserved("no read succeeded on n2".into());
        assert_eq!(propose_every_node_serves(&parse(""), &refused), None);
    }
}
