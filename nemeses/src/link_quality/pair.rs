//! Defines the name of a directed link: `n1>n2` carries the packets from `n1` to `n2`.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The name of the link endpoint that represents all clients.
pub const CLIENTS: &str = "clients";

/// A directed link between two endpoints, each a node's name or [`CLIENTS`].
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(into = "String", try_from = "String")]
#[schemars(with = "String")]
#[schemars(rename = "Pair")]
pub struct DirectedLink {
    /// The sending endpoint.
    pub from: String,
    /// The receiving endpoint.
    pub to: String,
}

impl DirectedLink {
    /// Creates the link that carries packets from `from` to `to`.
    #[must_use]
    pub fn new(from: impl Into<String>, to: impl Into<String>) -> DirectedLink {
        DirectedLink { from: from.into(), to: to.into() }
    }

    /// Returns the link in the opposite direction.
    #[must_use]
    pub fn reversed(&self) -> DirectedLink {
        DirectedLink::new(self.to.clone(), self.from.clone())
    }
}

impl fmt::Display for DirectedLink {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}>{}", self.from, self.to)
    }
}

impl From<DirectedLink> for String {
    fn from(pair: DirectedLink) -> String {
        pair.to_string()
    }
}

impl FromStr for DirectedLink {
    type Err = String;

    fn from_str(text: &str) -> Result<DirectedLink, String> {
        match text.split_once('>') {
            Some((from, to))
                if !from.is_empty() && !to.is_empty() && from != to && !to.contains('>') =>
            {
                Ok(DirectedLink::new(from, to))
            }
            _ => Err(format!(
                "`{text}` is not a valid link; use the form `n1>n2` or `{CLIENTS}>n2`, with two \
                 different endpoints"
            )),
        }
    }
}

impl TryFrom<String> for DirectedLink {
    type Error = String;

    fn try_from(text: String) -> Result<DirectedLink, String> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn is_written_as_an_arrow_and_can_be_a_key() {
        let map = BTreeMap::from([(DirectedLink::new("n1", CLIENTS), 7)]);
        let text = serde_json::to_string(&map).unwrap();
        assert_eq!(text, r#"{"n1>clients":7}"#);
        assert_eq!(serde_json::from_str::<BTreeMap<DirectedLink, u32>>(&text).unwrap(), map);
    }

    #[test]
    fn refuses_what_is_no_link() {
        for text in ["", "n1", ">n1", "n1>", "n1>n1", "n1>n2>n3"] {
            assert!(
                text.parse::<DirectedLink>()
                    .unwrap_err()
                    .starts_with(&format!("`{text}` is not a valid link"))
            );
        }
        assert_eq!("n1>n2".parse(), Ok(DirectedLink::new("n1", "n2")));
    }
}
