//! Computes the variables that describe a node's role and list other nodes: `$ROLE`, `$INDEX`,
//! `$PORT`, `$PEERS`, `$PEERS_NAME`, `$OTHER_PEERS`, `$OTHER_PEERS_NAME` and `$N_NAME`.

use std::collections::BTreeSet;

use crate::stores::Member;
use crate::stores::cluster_file::format::CommandVariables;
use crate::stores::cluster_file::node_checks::check_table_name;
use crate::stores::cluster_file::{ClusterFile, ClusterFileAdapter, OpenRole};
use crate::support::spelling::suggest_or_list;

const LIST_PREFIX: &str = "PEERS_";

/// Turns the name of a role or a list into the end of a variable's name.
fn variable_suffix(name: &str) -> String {
    name.to_ascii_uppercase().replace('-', "_")
}

impl ClusterFile {
    /// Checks that each `$PEERS_NAME` has one definition, and that the commands use no other.
    pub(in crate::stores::cluster_file) fn validate_peer_lists(&self) -> Result<(), String> {
        let own = self.peer_lists.keys().map(|name| (format!("peer_lists.{name}"), name));
        let of_roles = self.role.iter().flat_map(|(role, table)| {
            let lists =
                table.peer_lists.keys().map(move |it| (format!("role.{role}.peer_lists.{it}"), it));
            std::iter::once((format!("role.{role}"), role)).chain(lists)
        });
        let mut defined = BTreeSet::new();
        for (field, name) in of_roles.chain(own) {
            check_table_name(name).map_err(|error| format!("`{field}`: {error}"))?;
            let variable = format!("{LIST_PREFIX}{}", variable_suffix(name));
            if let Some(variable) = defined.replace(variable) {
                return Err(format!(
                    "`{field}`: `${variable}` is defined twice; choose another name"
                ));
            }
        }
        let defined: Vec<&str> = defined.iter().map(String::as_str).collect();
        let lists = [&["PEERS"], &defined[..]].concat();
        if let Some(name) = self.separators.keys().find(|it| !lists.contains(&it.as_str())) {
            return Err(format!(
                "`separators.{name}` names no list{}",
                suggest_or_list(name, &lists)
            ));
        }
        for (field, text) in
            self.clone().templates_mut().into_iter().filter(|_| !defined.is_empty())
        {
            let text =
                text.replace("$$", "").replace("${", "$").replace("$OTHER_PEERS_", "$PEERS_");
            let is_in_name = |char: char| char.is_ascii_alphanumeric() || char == '_';
            let mut used =
                text.split('$').skip(1).filter_map(|it| it.split(|char| !is_in_name(char)).next());
            // A command may assign a shell variable of its own.
            let is_unknown = |it: &&str| {
                it.starts_with(LIST_PREFIX)
                    && !defined.contains(it)
                    && !text.contains(&format!("{it}="))
            };
            if let Some(name) = used.find(is_unknown) {
                return Err(format!(
                    "`{field}` uses the unknown list `${name}`{}",
                    suggest_or_list(name, &defined)
                ));
            }
        }
        Ok(())
    }
}

impl ClusterFileAdapter {
    /// Sets the list `name`, and its form without the entry that is marked as the node's own.
    pub(in crate::stores::cluster_file) fn with_list(
        &self,
        variables: CommandVariables,
        name: &str,
        entries: &[(bool, String)],
    ) -> CommandVariables {
        let separator = self.settings.cluster.separators.get(name).map_or(",", |it| it);
        let join = |has_own: bool| {
            let listed = entries.iter().filter(|(is_own, _)| has_own || !is_own);
            Vec::from_iter(listed.map(|(_, text)| text.as_str())).join(separator)
        };
        variables.with(name, join(true)).with(&format!("OTHER_{name}"), join(false))
    }

    /// Adds the variables of the role of `member`, and the lists of `members`.
    pub(in crate::stores::cluster_file) fn with_role_variables(
        &self,
        variables: CommandVariables,
        member: &Member,
        members: &[Member],
    ) -> CommandVariables {
        let members = match self.founders.get() {
            Some(founders) if self.settings.cluster.has_roles() => founders,
            _ => members,
        };
        let format = self.settings.cluster.peers.as_deref().unwrap_or("$IP");
        let entry = |peer: &Member| {
            (peer.id == member.id, self.with_identity(variables.clone(), peer).expand(format))
        };
        let variables =
            self.with_list(variables.clone(), "PEERS", &Vec::from_iter(members.iter().map(entry)));
        let list = |role: Option<&OpenRole>, format: &str| {
            let listed =
                members.iter().filter(|peer| role.is_none_or(|it| it.role.contains(&peer.id)));
            let entry = |peer: &Member| self.with_identity(variables.clone(), peer).expand(format);
            Vec::from_iter(listed.map(|peer| (peer.id == member.id, entry(peer))))
        };
        let mut all = self.with_identity(variables.clone(), member);
        let variable = |name: &str| format!("{LIST_PREFIX}{}", variable_suffix(name));
        for (name, format) in &self.settings.cluster.peer_lists {
            all = self.with_list(all, &variable(name), &list(None, format));
        }
        let mut roles = Vec::from_iter(self.roles.iter().filter(|it| !it.role.name.is_empty()));
        roles.dedup_by_key(|open| &open.role.name);
        for open in roles {
            let (name, count) = (&open.role.name, open.role.nodes.len().to_string());
            let peers = list(Some(open), open.file.peers.as_deref().unwrap_or("$IP"));
            if *name == self.role_of(member).role.name {
                all = self.with_list(all, "PEERS", &peers).with("N", count.clone());
            }
            all = self
                .with_list(all, &variable(name), &peers)
                .with(&format!("N_{}", variable_suffix(name)), count);
            for (name, format) in &open.file.peer_lists {
                all = self.with_list(all, &variable(name), &list(Some(open), format));
            }
        }
        all
    }

    /// Sets the variables that identify `member`. A file without roles gets no new ones, because its
    /// programs may read a variable such as `PORT`.
    fn with_identity(&self, variables: CommandVariables, member: &Member) -> CommandVariables {
        let OpenRole { role, file, service, .. } = self.role_of(member);
        let mut variables = variables.with_member(member);
        if let Some(service) = service {
            variables = variables.with("HOSTNAME", service.hostname().to_owned());
        }
        if !file.localhost_ports.is_empty() {
            variables = variables.with("PORT", file.client_port_of(&member.id).to_string());
        }
        if role.name.is_empty() {
            return variables;
        }
        let index = role.nodes.iter().position(|node| *node == member.id).unwrap_or(0) + 1;
        variables
            .with("ROLE", role.name.clone())
            .with("INDEX", index.to_string())
            .with("PORT", file.port.to_string())
    }
}
