//! Explains errors about a field of a cluster file that is spelt correctly, but in the wrong table.

use serde_json::{Value, json};

use super::defaults::RunDefaults;

use crate::stores::cluster_file::ClusterFile;
use crate::support::codec;

impl ClusterFile {
    pub(crate) fn has_top_level_field(name: &str) -> bool {
        ClusterFile::schema()["properties"].get(name).is_some()
    }
}

/// Rewrites `error`, from deserialising `file`, if it is about a field that belongs elsewhere.
pub(in crate::stores::cluster_file) fn explain_misplaced_field(
    error: String,
    file: &Value,
) -> String {
    let (position, message) = error.split_once(": ").unwrap_or_default();
    if let Some(count) = file["nodes"].as_u64()
        && message == format!("invalid type: integer `{count}`, expected a sequence")
    {
        return format!(
            "{position}: `nodes` lists the addresses of a running cluster; to set the number of \
             nodes, move `nodes = {count}` into the table `[usual]`"
        );
    }
    let field = message.strip_prefix("unknown field `").and_then(|rest| rest.split('`').next());
    let Some(field) = field else { return error };
    let is_default = |value: &Value| {
        codec::from_value::<RunDefaults>(&json!({ field: value })).is_ok_and(|it| {
            it.options.is_empty() && it.nodes.is_some() == it.node_count().is_some()
        })
    };
    let mut tables = file.as_object().into_iter().flat_map(|fields| fields.values());
    if file.get(field).is_some_and(is_default)
        || tables.any(|it| it.get(field).is_some_and(is_default))
    {
        format!("{position}: `{field}` belongs in the table `[usual]`")
    } else if ClusterFile::has_top_level_field(field) {
        format!(
            "{position}: `{field}` does not belong in this table; move it above the first table"
        )
    } else {
        error
    }
}

#[cfg(test)]
mod tests {
    use crate::stores::cluster_file::ClusterFile;

    fn error(top: &str, bottom: &str) -> String {
        let http = "[http]\nread = 'GET /$KEY'\nwrite = 'PUT /$KEY/$VALUE'";
        ClusterFile::from_toml(&format!("port = 1\nrun = 'x'\n{top}\n{http}\n{bottom}"))
            .unwrap_err()
    }

    #[test]
    fn a_field_in_the_wrong_table_is_told_its_place() {
        for (top, bottom, expected) in [
            ("nodes = 3", "", "move `nodes = 3` into the table `[usual]`"),
            ("faults = 'kill'", "", "line 3, column 1: `faults` belongs in the table `[usual]`"),
            ("rate = 5", "", "in the table `[usual]`"),
            ("", "nodes = 3", "`nodes` belongs in the table `[usual]`"),
            ("", "ready = 'true'", "move it above the first table"),
        ] {
            let error = error(top, bottom);
            assert!(error.contains(expected) && !error.contains("did you mean"), "{error}");
        }
    }

    #[test]
    fn a_name_from_another_place_is_never_proposed() {
        for bottom in ["[env]", "[machines.a]", "kil = 1", "[usual]\nbind = 'kil'"] {
            let error = error("", bottom);
            assert!(
                error.contains("expected one of") && !error.contains("did you mean"),
                "{error}"
            );
        }
        assert!(error("disclaims = ['crash']", "").ends_with("did you mean `kill`?"));
    }
}
