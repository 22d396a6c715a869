//! Recognises a file that was passed as a plan or topology by mistake, and suggests the right
//! command for it.

use std::path::Path;

use serde_json::{Map, Value};

use crate::support::command_line::SquallCommand;

/// The kinds of files that a user may pass by mistake in place of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InputFileKind {
    Empty,
    Plan,
    ClusterFile,
    Topology,
    History,
    Verdict,
    Resolved,
    Doctor,
    Schema,
}

impl InputFileKind {
    /// Detects the kind of file from its content, or returns `None` if it is not recognised.
    pub(super) fn detect(text: &str) -> Option<InputFileKind> {
        let text = text.trim_start();
        if text.is_empty() {
            return Some(InputFileKind::Empty);
        }
        // Jepsen histories are EDN: one map per line, or a vector of maps.
        let is_edn = ["{:", "[{:", "#jepsen"].iter().any(|prefix| text.starts_with(prefix));
        if is_edn {
            return Some(InputFileKind::History);
        }
        // The first line of JSON Lines, or the first element of an array, is sufficient.
        let first = serde_json::Deserializer::from_str(text).into_iter::<Value>().next();
        let value = match first {
            Some(Ok(Value::Array(elements))) => elements.into_iter().next()?,
            Some(Ok(value)) => value,
            _ => toml::from_str(text).ok()?,
        };
        InputFileKind::from_fields(value.as_object()?)
    }

    fn from_fields(fields: &Map<String, Value>) -> Option<InputFileKind> {
        let has = |name: &str| fields.contains_key(name);
        let marker_fields = [
            ("squall_plan", InputFileKind::Plan),
            ("squall_cluster", InputFileKind::ClusterFile),
            ("squall_history", InputFileKind::History),
            ("squall_verdict", InputFileKind::Verdict),
            ("squall_resolved", InputFileKind::Resolved),
            ("squall_doctor", InputFileKind::Doctor),
            ("$defs", InputFileKind::Schema),
        ];
        if let Some((_, kind)) = marker_fields.into_iter().find(|(name, _)| has(name)) {
            return Some(kind);
        }
        if has("process") && (has("f") || has("type")) {
            return Some(InputFileKind::History);
        }
        let is_plan = has("system") || has("schedule");
        if !is_plan && has("port") {
            return Some(InputFileKind::ClusterFile);
        }
        let is_topology = !is_plan && ["topology", "racks", "shape"].into_iter().any(has);
        is_topology.then_some(InputFileKind::Topology)
    }

    /// Returns a description of the file and a hint with the right command for it.
    pub(super) fn description_and_hint(self, path: &Path) -> (&'static str, String) {
        let command = SquallCommand::new;
        match self {
            InputFileKind::Empty => {
                ("the file is empty", "`squall plan --toml` prints a plan to start from".into())
            }
            InputFileKind::Plan => (
                "this is a plan",
                format!("run it with `{}`", command("run").path_option("--plan", path)),
            ),
            InputFileKind::ClusterFile => (
                "this is a cluster file",
                format!("test its store with `{}`", command("run").path(path)),
            ),
            InputFileKind::Topology => (
                "this is a topology, not a plan",
                format!(
                    "generate a plan for it with `{}`, or add it to a plan as the `[topology]` \
                     table",
                    command("plan").path_option("--topology", path)
                ),
            ),
            InputFileKind::History => {
                ("this is a history", format!("check it with `{}`", command("check").path(path)))
            }
            InputFileKind::Verdict => (
                "this is the verdict of a run",
                "the plan of the run is `plan.json` in the same directory".into(),
            ),
            InputFileKind::Resolved => (
                "this is a resolved.json, which records how a plan was executed; it is not a plan",
                "use a file from the same directory: `replay.json` repeats these faults on the \
                 same nodes, and `plan.json` is the original plan"
                    .into(),
            ),
            InputFileKind::Doctor => (
                "this is a report from `squall doctor`",
                "the plan of the run is `plan.json` in the same directory".into(),
            ),
            InputFileKind::Schema => (
                "this is the JSON schema of plans, not a plan",
                "run `squall plan` to generate a plan; editors find this schema through the \
                 plan's `\"$schema\"` field"
                    .into(),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_kinds_are_detected_from_their_content() {
        for (text, kind) in [
            ("\n", Some(InputFileKind::Empty)),
            ("squall_plan = 1\n[topology]\nshape = \"3x2\"", Some(InputFileKind::Plan)),
            ("{\"squall_plan\": 1, \"sed\": 7}", Some(InputFileKind::Plan)),
            ("[topology]\nshape = \"3x2\"", Some(InputFileKind::Topology)),
            ("{\"topology\": {\"racks\": []}}", Some(InputFileKind::Topology)),
            ("{\"shape\": \"3x2\"}", Some(InputFileKind::Topology)),
            ("{\"squall_history\":1}\n{\"index\":0}", Some(InputFileKind::History)),
            ("{\"process\":0,\"type\":\"ok\"}\n{\"proc", Some(InputFileKind::History)),
            ("[{\"process\":0,\"f\":\"read\"}]", Some(InputFileKind::History)),
            ("{:type :invoke, :f :read}", Some(InputFileKind::History)),
            ("{\"squall_resolved\": 1}", Some(InputFileKind::Resolved)),
            ("seed = 7\n[system.raft]\n[topology]\nshape = \"3x2\"", None),
            ("{\"seed\": 7}", None),
            ("{\"process\": 7}", None),
            ("rubbish", None),
            ("[]", None),
        ] {
            assert_eq!(InputFileKind::detect(text), kind, "{text}");
        }
        assert_eq!(
            InputFileKind::detect(&crate::plan::RunPlan::schema()),
            Some(InputFileKind::Schema)
        );
    }
}
