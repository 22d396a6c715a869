//! The member table of a cluster: the node names, in an order that every node agrees on.
//!
//! A core refers to a node by its index in this table. Messages and the trace always use the name.

pub use squall_record::trace::SharedStr;

/// Maximum length of a node name, in bytes. Names must be short, because the version of every
/// stored value includes one.
pub const NAME_BYTES_MAX: usize = 64;

/// Index of a node in [`MemberTable`]; the same on all nodes started with the same member list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeIndex(pub u16);

/// The names of all cluster members, sorted and unique.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberTable {
    names: Vec<SharedStr>,
}

impl MemberTable {
    /// Validates and sorts the names.
    ///
    /// # Errors
    /// A message for the user if there are no names or more than 1,024, or if a name is duplicated,
    /// empty, longer than [`NAME_BYTES_MAX`] or has characters other than letters, digits, `.`, `_`
    /// and `-`.
    pub fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<MemberTable, String> {
        let mut names: Vec<SharedStr> = names.into_iter().map(SharedStr::from).collect();
        names.sort();
        if names.is_empty() {
            return Err("no members are specified".to_owned());
        }
        if names.len() > 1024 {
            return Err(format!("{} members are specified; the maximum is 1024", names.len()));
        }
        if let Some(name) = names.iter().find(|name| !is_valid_name(name)) {
            return Err(format!(
                "`{}` is not a valid node name; use 1 to {NAME_BYTES_MAX} characters from a-z A-Z \
                 0-9 . _ -",
                name.escape_default()
            ));
        }
        if let Some(pair) = names.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(format!("member `{}` is given twice", pair[0]));
        }
        Ok(MemberTable { names })
    }

    /// Returns the index of `name`, or `None` if it is not a member.
    pub fn index(&self, name: &str) -> Option<NodeIndex> {
        let position =
            self.names.binary_search_by(|candidate| candidate.as_ref().cmp(name)).ok()?;
        Some(NodeIndex(u16::try_from(position).expect("at most 1024 members exist")))
    }

    /// Returns the name at `index`, which must come from this table.
    pub fn name(&self, index: NodeIndex) -> &SharedStr {
        &self.names[usize::from(index.0)]
    }

    /// Returns all names, in sorted order.
    pub fn names(&self) -> &[SharedStr] {
        &self.names
    }

    /// Returns all indices, in ascending order.
    pub fn indices(&self) -> impl Iterator<Item = NodeIndex> + use<> {
        (0..u16::try_from(self.names.len()).expect("at most 1024 members exist")).map(NodeIndex)
    }

    /// Returns the number of members, which is at least one.
    pub fn count(&self) -> usize {
        self.names.len()
    }
}

fn is_valid_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorts_the_names_so_that_all_nodes_agree_on_indices() {
        let members = MemberTable::new(["n3", "n1", "n2"]).unwrap();
        assert_eq!(members.index("n1"), Some(NodeIndex(0)));
        assert_eq!(members.name(NodeIndex(2)).as_ref(), "n3");
        assert_eq!(members.index("n4"), None);
    }

    #[test]
    fn errors_quote_the_invalid_name() {
        assert!(MemberTable::new(["n1", "n1"]).unwrap_err().contains("`n1` is given twice"));
        assert!(MemberTable::new(["n 1"]).unwrap_err().contains("`n 1`"));
        assert!(MemberTable::new([""]).is_err());
        assert!(MemberTable::new([]).is_err());
    }
}
