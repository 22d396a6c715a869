//! The name and the version of the system that a run tested.

use serde::{Deserialize, Serialize};

use super::HistoryHeader;

/// The system that a run tested.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SystemIdentity {
    /// The name of the system.
    pub name: String,
    /// What the store says about itself. Built-in stores have Squall's version instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

impl SystemIdentity {
    /// Returns the identity in `header`, or else the one that its description gives.
    pub fn from_header(header: &HistoryHeader) -> SystemIdentity {
        let recorded = header.identity.clone();
        recorded.unwrap_or_else(|| SystemIdentity::from_description(&header.system))
    }

    /// Reads a record that has only a description, such as `etcd 3.5.0, 3 nodes` or `store (Store 1.2)
    /// with sync=on, 3 nodes`.
    pub fn from_description(description: &str) -> SystemIdentity {
        if let Some((name, rest)) = description.split_once(" (")
            && !name.contains(", ")
            && !name.contains(" with ")
            && let Some((version, _)) = rest
                .split_once(") with ")
                .or_else(|| rest.split_once("), "))
                .or_else(|| rest.rsplit_once(')'))
        {
            return SystemIdentity { name: name.into(), version: Some(version.into()) };
        }
        let mut words = description.split([' ', ',']).map(str::to_owned);
        let name = words.next().unwrap_or_default();
        let version = words.next().filter(|word| word.starts_with(|it: char| it.is_ascii_digit()));
        SystemIdentity { name, version }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_description_gives_the_version_with_and_without_settings() {
        for (system, version) in [
            ("kv (kv 2.0 (beta)), 3 nodes", Some("kv 2.0 (beta)")),
            (
                "kv (Store, version 1.0), 3 nodes (data: 1, front: 2), switch",
                Some("Store, version 1.0"),
            ),
            ("kv (kv 2.0) with mode=a, 3 nodes (data: 1, front: 2), switch", Some("kv 2.0")),
            ("kv with mode=\"a (b)\", 3 nodes (data: 1, front: 2), switch", None),
            ("kv 3.5.0, 3 nodes", Some("3.5.0")),
            ("kv, 3 nodes", None),
        ] {
            let identity = SystemIdentity::from_description(system);
            assert_eq!((&*identity.name, identity.version.as_deref()), ("kv", version));
        }
    }
}
