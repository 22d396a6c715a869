//! Chooses the shape of the `sql` workload: from the seed, except for what `--sql` pins.

use anyhow::Result;
use serde_json::Value;
use squall_workloads::SqlShape;

use crate::support::codec;
use crate::support::exit::usage;
use crate::support::spelling::suggest_or_list;

/// The name that pins every field that the other options leave open to its default.
const SHAPE: &str = "shape";

/// Returns the shape for `seed`, with the fields in `pinned` replaced.
pub(super) fn choose_shape(seed: u64, pinned: &[(String, String)]) -> Result<SqlShape> {
    let (bases, fields): (Vec<_>, Vec<_>) = pinned.iter().partition(|(name, _)| name == SHAPE);
    let wrong = |name: &str, value: &str, why: &str| {
        usage(format!("--sql {name}={value}: {why}"), "see `squall run --help-all`")
    };
    let mut shape = match bases.last().map(|(_, value)| value.as_str()) {
        None | Some("random") => SqlShape::draw(seed),
        Some("standard") => SqlShape::default(),
        Some(other) => return Err(wrong(SHAPE, other, "choose `random` or `standard`")),
    };
    for (name, text) in fields {
        shape = with_field(&shape, &name.replace('-', "_"), text)
            .map_err(|why| wrong(name, text, &why))?;
    }
    Ok(shape)
}

fn with_field(shape: &SqlShape, name: &str, text: &str) -> Result<SqlShape, String> {
    let mut fields = codec::to_value(shape);
    let compact = text.replace([' ', '(', ')'], "");
    fields[name] = match (fields.get(name), compact.as_str()) {
        (None, _) => {
            let names = fields.as_object().into_iter().flat_map(|it| it.keys());
            let names: Vec<&str> = names.map(String::as_str).chain([SHAPE]).collect();
            return Err(format!("unknown name{}", suggest_or_list(name, &names)));
        }
        (Some(Value::Bool(_)), "on" | "true") => true.into(),
        (Some(Value::Bool(_)), "off" | "false") => false.into(),
        (Some(Value::Bool(_)), _) => return Err("choose `on` or `off`".into()),
        (Some(Value::Number(_)), _) => {
            compact.parse::<u32>().map_err(|_| "expected a whole number")?.into()
        }
        (Some(Value::Array(_)), _) => compact.split(',').collect(),
        _ => compact.into(),
    };
    let shape: SqlShape = codec::from_value(&fields).map_err(|error| error.to_string())?;
    shape.validate().map(|()| shape)
}

#[cfg(test)]
mod tests {
    use squall_workloads::{SqlIndex, SqlStatementKind};

    use super::*;

    fn choose(seed: u64, pinned: &str) -> Result<SqlShape> {
        let pairs = pinned.split_whitespace().filter_map(|it| it.split_once('='));
        choose_shape(
            seed,
            &pairs.map(|(name, value)| (name.into(), value.into())).collect::<Vec<_>>(),
        )
    }

    #[test]
    fn pinned_fields_replace_those_of_the_seed() {
        let mut expected = SqlShape::draw(3);
        (expected.index, expected.fresh_keys, expected.filler) = (SqlIndex::ValueGroupKey, true, 9);
        expected.statements = vec![SqlStatementKind::Insert, SqlStatementKind::Count];
        let pinned = "index=(v,g,k) fresh-keys=on filler=9 statements=insert,count";
        assert_eq!(choose(3, pinned).unwrap(), expected);
        assert_eq!(choose(3, "keys=6 shape=standard").unwrap(), SqlShape::default());
    }

    #[test]
    fn mistakes_name_the_choices() {
        for (pinned, hint) in [
            ("indx=v", "`index`"),
            ("index=k", "`g,v,k`"),
            ("sparse=2", "`on` or `off`"),
            ("keys=0", "from 1 to 100"),
            ("statements=select", "needs `insert`"),
            ("shape=big", "`standard`"),
        ] {
            let error = choose(1, pinned).unwrap_err().to_string();
            assert!(error.contains(hint), "{error}");
        }
    }
}
