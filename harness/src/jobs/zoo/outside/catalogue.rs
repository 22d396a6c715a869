//! The stores that the zoo can test through a cluster file, their planted bugs, and the selection
//! of bugs by name.

use std::str::FromStr;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use squall_node::bugs::{BUGS, Bug, BugStore};

use crate::support::codec::SourceDocument;
use crate::support::exit::usage;

const MINIKV_BUGS: &str = include_str!("../../../../zoo/minikv/bugs.toml");

/// A store with planted bugs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ZooStore {
    /// The built-in Raft store
    Raft,
    /// The built-in quorum store
    Quorum,
    /// An independent Raft store in Python; implies `--outside`
    Minikv,
}

/// A planted bug of any store.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct ZooBug {
    pub(super) id: String,
    pub(super) about: String,
    /// The `squall run` options that the bug needs, for a built-in store.
    #[serde(skip)]
    pub(super) settings: &'static [&'static str],
}

#[derive(Deserialize)]
struct ZooBugFile {
    bug: Vec<ZooBug>,
}

impl ZooStore {
    const ALL: [ZooStore; 3] = [ZooStore::Raft, ZooStore::Quorum, ZooStore::Minikv];

    pub(super) fn name(self) -> &'static str {
        match self {
            ZooStore::Raft => "raft",
            ZooStore::Quorum => "quorum",
            ZooStore::Minikv => "minikv",
        }
    }

    /// Returns the store's planted bugs, ordered by id.
    pub(super) fn bugs(self) -> Vec<ZooBug> {
        let store = match self {
            ZooStore::Raft => BugStore::Raft,
            ZooStore::Quorum => BugStore::Quorum,
            ZooStore::Minikv => {
                let file = SourceDocument::from_toml(MINIKV_BUGS);
                let file = file.and_then(|file| file.deserialise::<ZooBugFile>());
                return file.expect("the embedded list of bugs is valid").bug;
            }
        };
        let bugs = BUGS.iter().filter(|info| info.bug.store() == store && info.waits_for.is_none());
        bugs.map(|info| ZooBug {
            id: info.bug.id().to_owned(),
            about: info.what.to_owned(),
            settings: info.settings,
        })
        .collect()
    }
}

/// One entry of `--bugs`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ZooBugSelector {
    /// A bug of a built-in store.
    BuiltIn(Bug),
    /// A bug of minikv, by its id.
    Minikv(String),
    /// M01 to M12 of minikv, or its other bugs.
    Half { is_first: bool },
}

impl FromStr for ZooBugSelector {
    type Err = String;

    fn from_str(text: &str) -> Result<ZooBugSelector, String> {
        let id = text.to_ascii_uppercase();
        match text {
            "open" => Ok(ZooBugSelector::Half { is_first: true }),
            "held-back" => Ok(ZooBugSelector::Half { is_first: false }),
            _ if ZooStore::Minikv.bugs().iter().any(|bug| bug.id == id) => {
                Ok(ZooBugSelector::Minikv(id))
            }
            _ => text.parse().map(ZooBugSelector::BuiltIn),
        }
    }
}

impl ZooBugSelector {
    fn store(&self) -> ZooStore {
        match self {
            ZooBugSelector::BuiltIn(bug) if bug.store() == BugStore::Raft => ZooStore::Raft,
            ZooBugSelector::BuiltIn(_) => ZooStore::Quorum,
            ZooBugSelector::Minikv(_) | ZooBugSelector::Half { .. } => ZooStore::Minikv,
        }
    }

    fn matches(&self, store: ZooStore, bug: &ZooBug) -> bool {
        match self {
            ZooBugSelector::BuiltIn(built_in) => built_in.id() == bug.id,
            ZooBugSelector::Minikv(id) => *id == bug.id,
            ZooBugSelector::Half { is_first } => {
                store == ZooStore::Minikv && *is_first == (bug.id.as_str() <= "M12")
            }
        }
    }
}

/// The stores and bugs that the user chose.
#[derive(Debug, Clone)]
pub(crate) struct ZooSelection {
    pub(super) stores: Vec<ZooStore>,
    /// Empty for all bugs of `stores`.
    selectors: Vec<ZooBugSelector>,
}

impl ZooSelection {
    /// Selects bugs of `stores`. If `stores` is empty, the stores are those of the selected bugs,
    /// or else the built-in ones.
    ///
    /// # Errors
    /// If a selected bug belongs to none of `stores`.
    pub(crate) fn new(stores: &[ZooStore], selectors: &[ZooBugSelector]) -> Result<ZooSelection> {
        let needed: Vec<ZooStore> = selectors.iter().map(ZooBugSelector::store).collect();
        let chosen = match (stores, &needed[..]) {
            ([], []) => &[ZooStore::Raft, ZooStore::Quorum],
            ([], needed) => needed,
            (stores, _) => stores,
        };
        if let Some(other) = needed.iter().find(|store| !chosen.contains(store)) {
            return Err(usage(
                format!("`--bugs` names bugs of {}, which is not among the stores", other.name()),
                "omit the stores, or add that store",
            ));
        }
        let stores = ZooStore::ALL.into_iter().filter(|store| chosen.contains(store)).collect();
        Ok(ZooSelection { stores, selectors: selectors.to_vec() })
    }

    /// Returns whether a selected store can be tested only through a cluster file.
    pub(crate) fn needs_cluster_files(&self) -> bool {
        self.stores.contains(&ZooStore::Minikv)
    }

    /// Returns the selected bugs of the built-in stores.
    pub(crate) fn built_in_bugs(&self) -> Vec<Bug> {
        if self.selectors.is_empty() {
            let bugs = self.stores.iter().flat_map(|store| store.bugs());
            return bugs.filter_map(|bug| bug.id.parse().ok()).collect();
        }
        let built_in = |selector: &ZooBugSelector| match selector {
            ZooBugSelector::BuiltIn(bug) => Some(*bug),
            _ => None,
        };
        self.selectors.iter().filter_map(built_in).collect()
    }

    pub(super) fn includes(&self, store: ZooStore, bug: &ZooBug) -> bool {
        self.selectors.is_empty() || self.selectors.iter().any(|it| it.matches(store, bug))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(stores: &[ZooStore], bugs: &[&str]) -> Result<ZooSelection> {
        let selectors: Vec<_> = bugs.iter().map(|bug| bug.parse().expect("a bug")).collect();
        ZooSelection::new(stores, &selectors)
    }

    #[test]
    fn bugs_imply_their_stores() {
        assert_eq!(select(&[], &[]).unwrap().stores, [ZooStore::Raft, ZooStore::Quorum]);
        assert_eq!(
            select(&[], &["m01", "R09"]).unwrap().stores,
            [ZooStore::Raft, ZooStore::Minikv]
        );
        assert!(select(&[ZooStore::Quorum], &["R09"]).is_err());
        assert!("M99".parse::<ZooBugSelector>().unwrap_err().contains("`M99`"));
    }

    #[test]
    fn each_half_has_twelve_bugs() {
        for (half, first) in [("open", "M01"), ("held-back", "M13")] {
            let selection = select(&[], &[half]).unwrap();
            let mut bugs = ZooStore::Minikv.bugs();
            bugs.retain(|bug| selection.includes(ZooStore::Minikv, bug));
            assert_eq!(bugs.len(), 12);
            assert_eq!(bugs[0].id, first);
        }
    }
}
