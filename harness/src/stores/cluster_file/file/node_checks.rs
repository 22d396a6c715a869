//! Validates the fields of a cluster file that say how its nodes start, for each of its roles.

use std::collections::{BTreeMap, BTreeSet};

use crate::stores::cluster_file::{ClusterFile, ClusterFileSettings};

use crate::support::spelling::suggest_or_list;

impl ClusterFile {
    /// Rejects more roles than a cluster can have nodes. The sum of their sizes is checked later,
    /// because `--nodes` may still reduce it.
    pub(super) fn validate_role_count(&self) -> Result<(), String> {
        let (count, most) = (self.role.len(), ClusterFileSettings::NODES_MAX);
        if count > most as usize {
            return Err(format!(
                "`role` lists {count} roles, but a cluster can have at most {most} nodes"
            ));
        }
        Ok(())
    }

    pub(in crate::stores::cluster_file) fn validate_nodes(&self) -> Result<(), String> {
        self.validate_role_tables()?;
        self.validate_services()?;
        for (role, service, file) in self.start_files() {
            let serves_clients = role.as_ref().is_some_and(|it| self.role_serves_clients(it));
            let (table, checked) = match &service {
                Some(service) => {
                    let checked = service.validate(file.image.is_some());
                    let needs_port = serves_clients && self.has_client();
                    let checked = checked.and_then(|()| file.validate_start(needs_port, false));
                    (Some(service.table_path(self)), checked)
                }
                None => {
                    let table = role.filter(|it| !it.is_empty()).map(|it| format!("role.{it}"));
                    (table, file.validate_start(serves_clients, true))
                }
            };
            checked.map_err(|why| table.map_or(why.clone(), |it| format!("`{it}`: {why}")))?;
        }
        self.validate_peer_lists()
    }

    fn validate_start(&self, needs_port: bool, needs_check: bool) -> Result<(), String> {
        let programs = &self.programs;
        if self.image.is_none() && self.run.trim().is_empty() && programs.is_empty() {
            return Err("`run` is missing; set it to the command that starts a node, or list the \
                        nodes of an existing cluster in `nodes`"
                .into());
        }
        if self.port == 0 && needs_port {
            return Err(
                "`port` is 0 or missing; set it to the port on which the nodes serve clients"
                    .into(),
            );
        }
        let has_check = self.ready.is_some() || programs.values().any(|it| it.ready.is_some());
        if needs_check && self.port == 0 && !has_check {
            return Err(
                "`port` and `ready` are both missing; set one, so that Squall can tell when \
                        a node has started"
                    .into(),
            );
        }
        self.validate_programs()?;
        self.validate_config_files()?;
        self.validate_image_settings()
    }

    fn validate_role_tables(&self) -> Result<(), String> {
        let roles = &self.role;
        let Some(first) = roles.keys().next() else { return Ok(()) };

        for (name, role) in roles {
            let invalid = |error: String| format!("`role.{name}`: {error}");
            check_table_name(name).map_err(invalid)?;
            let most = ClusterFileSettings::NODES_MAX;
            if !(1..=most).contains(&role.n_nodes()) {
                return Err(invalid(format!(
                    "`count` is {}, but must be between 1 and {most}",
                    role.n_nodes()
                )));
            }
        }
        if roles.len() > 1 && roles.values().all(|role| !role.clients) {
            return Err(format!(
                "`role.{first}`: neither this nor another role serves clients; add `clients = true` \
                 to the roles that do"
            ));
        }
        if self.members.is_some() {
            return Err(
                "`members`, `join` and `leave` cannot be used with roles; change the membership \
                        with a `[fault.NAME]` table instead"
                    .into(),
            );
        }
        check_start_order(
            ("role", "after"),
            &roles.iter().map(|(name, it)| (&**name, it.after.clone())).collect(),
        )
    }
}

/// Checks the name of a role, a program or a peer list, which becomes part of variables and options.
pub(in crate::stores::cluster_file) fn check_table_name(name: &str) -> Result<(), String> {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "-_".contains(char);
    match name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.chars().all(is_allowed)
        && name.len() <= 40
    {
        true => Ok(()),
        false => Err(
            "choose a name of at most 40 letters, digits, `-` and `_` that starts with a letter"
                .into(),
        ),
    }
}

/// Checks that the `field` of each entry in `table` names other entries, without a cycle.
pub(in crate::stores::cluster_file) fn check_start_order(
    (table, field): (&str, &str),
    after: &BTreeMap<&str, Vec<String>>,
) -> Result<(), String> {
    let known: Vec<&str> = after.keys().copied().collect();
    for (name, earlier) in after {
        let invalid = |what: String| Err(format!("`{table}.{name}`: `{field}` {what}"));
        if let Some(unknown) = earlier.iter().find(|it| !after.contains_key(it.as_str())) {
            return invalid(format!(
                "names `{unknown}`, which does not exist{}",
                suggest_or_list(unknown, &known)
            ));
        }
        let (mut seen, mut pending) = (BTreeSet::new(), Vec::from_iter(earlier));
        while let Some(next) = pending.pop() {
            if next == name {
                return invalid(format!(
                    "makes `{name}` wait for itself; remove an entry of the cycle"
                ));
            }
            pending.extend(
                after.get(next.as_str()).filter(|_| seen.insert(next)).into_iter().flatten(),
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_line_the_role_and_the_fix() {
        for (fields, line, fix) in [
            ("port = 1", 6, "set it to the command"),
            ("run = 'x'", 6, "set one"),
            ("count = 0", 7, "between 1 and 100"),
            ("cuont = 2", 7, "did you mean `count`"),
            ("after = ['gatewya']", 7, "did you mean `gateway`"),
            ("after = ['db']", 7, "remove an entry"),
            ("port = 1\nrun = 'x $PEERS_GATEWY'", 8, "did you mean `PEERS_GATEWAY`"),
            ("port = 1\nrun = 'x'\nconfig.'../a' = ''", 9, "use a relative path"),
            ("port = 1\nprograms.a.started_by = 'b'", 8, "a program that has `run`"),
            ("port = 1\nprograms.a.run = 'x'\nrun = 'y'", 9, "table of its own"),
        ] {
            let gateway = "[role.gateway]\nport = 1\nrun = 'x'\nclients = true";
            let text = format!("client = 'x'\n{gateway}\n[role.db]\n{fields}");
            let error = ClusterFile::from_toml(&text).unwrap_err();
            assert!(error.starts_with(&format!("line {line},")), "{error}");
            assert!(error.contains("`role.db") && error.contains(fix), "{error}");
        }
    }
}
