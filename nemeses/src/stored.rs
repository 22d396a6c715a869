//! Reads the receipts of earlier releases, which have one name in `node` instead of a list in `nodes`.

use serde::{Deserialize, Deserializer};

/// Deserialises a list of node names, or the single name that older histories contain.
pub(crate) fn deserialize_one_or_many<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum OneOrManyNodes {
        One(String),
        Several(Vec<String>),
    }
    Ok(match Option::<OneOrManyNodes>::deserialize(deserializer)? {
        None => Vec::new(),
        Some(OneOrManyNodes::One(node)) => vec![node],
        Some(OneOrManyNodes::Several(nodes)) => nodes,
    })
}
