//! Validates the services of a cluster file.

use std::collections::BTreeSet;
use std::path::{Component, Path};

use super::node_checks::check_start_order;
use super::service_table::{MountKind, MountTable, ServiceTable, StartCondition};
use crate::stores::cluster_file::ClusterFile;
use crate::stores::cluster_file::services::ClusterService;
use crate::support::spelling::suggest_or_list;

/// The kernel's limit for a host name.
const NAME_BYTES_MAX: usize = 64;

/// Directories of the host that belong to its kernel, and cannot be copied.
const KERNEL_DIRS: [&str; 3] = ["/proc", "/sys", "/dev"];

/// Returns whether a bind mount of `source` would need the host's kernel or devices.
pub(crate) fn is_kernel_path(source: &Path) -> bool {
    source == Path::new("/") || KERNEL_DIRS.iter().any(|dir| source.starts_with(dir))
}

fn check_host_name(field: &str, name: &str) -> Result<(), String> {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "-_.".contains(char);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(format!(
        "{field} is {name:?}; use at most {NAME_BYTES_MAX} letters, digits, `-`, `_` and `.`"
    ))
}

impl ClusterService {
    /// Returns the path of the service's table in `file`.
    pub(in crate::stores::cluster_file) fn table_path(&self, file: &ClusterFile) -> String {
        match &self.table.role {
            Some(role) if !file.service.contains_key(&self.name) => {
                format!("role.{role}.service")
            }
            _ => format!("service.{}", self.name),
        }
    }

    /// Checks the fields that concern only this service.
    pub(in crate::stores::cluster_file) fn validate(&self, has_image: bool) -> Result<(), String> {
        let table = &self.table;
        if !table.unsupported.is_empty() {
            return Err(format!(
                "`unsupported`: Squall cannot honour {}; add {:?} to `omit`, or delete this line \
                 to run the service without that",
                table.unsupported.join(", "),
                self.name
            ));
        }
        check_host_name("the name", &self.name)?;
        check_host_name("`hostname`", self.hostname())?;
        for alias in &table.aliases {
            // An alias may be longer than the kernel's own host name.
            alias.split('.').try_for_each(|label| check_host_name("a part of `aliases`", label))?;
        }
        let in_image = [
            ("entrypoint", table.entrypoint.is_some()),
            ("command", table.command.is_some()),
            ("user", table.user.is_some() || table.post_start.iter().any(|it| it.user.is_some())),
            ("workdir", table.workdir.is_some()),
            ("stdin_open", table.stdin_open),
            ("mounts", !table.mounts.is_empty()),
        ];
        if let Some((field, _)) = in_image.iter().find(|(_, is_set)| *is_set && !has_image) {
            return Err(format!("`{field}` applies to a container image, but `image` is not set"));
        }
        if table.run.is_some() && (table.entrypoint.is_some() || table.command.is_some()) {
            return Err("`run` replaces `entrypoint` and `command`; remove one of them".into());
        }
        if table.once && !self.is_auxiliary() {
            return Err("`once` needs a `[service.NAME]` table of its own".into());
        }
        if table.port.is_some() && self.is_auxiliary() {
            return Err("`port` applies to a node; add `role`, or remove `port`".into());
        }
        if let Some(name) = table.env.keys().find(|it| it.is_empty() || it.contains(['=', '\0'])) {
            return Err(format!("`env`: {name:?} cannot be the name of a variable"));
        }
        if table.post_start.iter().any(|hook| hook.command.to_words().is_empty()) {
            return Err("`post_start` has an empty command".into());
        }
        table.mounts.iter().try_for_each(|(target, mount)| {
            check_mount(Path::new(target), mount).map_err(|why| format!("`mounts`: {target} {why}"))
        })
    }
}

fn check_mount(target: &Path, mount: &MountTable) -> Result<(), &'static str> {
    let is_plain = |part| matches!(part, Component::RootDir | Component::Normal(_));
    if !target.is_absolute() || !target.components().all(is_plain) {
        return Err("must be an absolute path without `..`");
    }
    if is_kernel_path(target) && !target.starts_with("/dev/shm") {
        return Err("is provided by the sandbox");
    }
    let is_name = |name: &str| check_host_name("", name).is_ok();
    match (mount.kind, mount.source.as_deref()) {
        (MountKind::Bind, None | Some("")) => Err("needs a `source`"),
        (MountKind::Bind, Some(source)) if is_kernel_path(source.as_ref()) => {
            Err("has a `source` that cannot be copied: `/`, or a path in `/proc`, `/sys` or `/dev`")
        }
        (MountKind::Volume, Some(name)) if !is_name(name) => {
            Err("is a volume, whose `source` is a name; for a path, use `type = \"bind\"`")
        }
        (MountKind::Tmpfs, Some(_)) => Err("is a tmpfs, which has no `source`"),
        (kind, _) if kind != MountKind::Tmpfs && mount.options.is_some() => {
            Err("has `options`, which apply only to a tmpfs")
        }
        (kind, _) if kind != MountKind::Bind && mount.limit_mb.is_some() => {
            Err("has `limit_mb`, which applies only to a bind mount")
        }
        _ => Ok(()),
    }
}

impl ClusterFile {
    /// Checks how the services relate to the roles and to each other.
    pub(in crate::stores::cluster_file) fn validate_services(&self) -> Result<(), String> {
        if !self.omit.is_empty() {
            return Err("`omit` belongs in a cluster file; in a plan, remove the services".into());
        }
        let roles = Vec::from_iter(self.role.keys().map(String::as_str));
        for (name, table) in &self.service {
            if let Some(role) = table.role.as_ref().filter(|it| !self.role.contains_key(*it)) {
                let advice = suggest_or_list(role, &roles);
                return Err(format!(
                    "`service.{name}`: `role`: `[role.{role}]` is missing{advice}"
                ));
            }
        }
        for (name, role) in &self.role {
            let count = self.service.values().filter(|it| it.role.as_ref() == Some(name)).count();
            if count > 0 && count != role.n_nodes() as usize {
                return Err(format!(
                    "`role.{name}` has one node for each of its {count} services, and cannot have \
                     {}; add or omit a `[service.NAME]` table instead",
                    role.n_nodes()
                ));
            }
        }
        let (services, mut addresses) = (self.services(), BTreeSet::new());
        for service in &services {
            self.check_relations(&service.table, &mut addresses)
                .map_err(|why| format!("`{}`: {why}", service.table_path(self)))?;
        }
        let nodes_of = |role: &String| {
            let own = services.iter().filter(|it| it.table.role.as_ref() == Some(role));
            own.map(|it| it.name.clone()).collect::<Vec<_>>()
        };
        let waits_for = |table: &ServiceTable| {
            let after = table.role.iter().flat_map(|role| &self.role[role].after);
            after.flat_map(nodes_of).chain(table.depends_on.keys().cloned()).collect()
        };
        let order = services.iter().map(|it| (&*it.name, waits_for(&it.table))).collect();
        check_start_order(("service", "depends_on"), &order)
    }

    fn check_relations(
        &self,
        table: &ServiceTable,
        addresses: &mut BTreeSet<std::net::Ipv4Addr>,
    ) -> Result<(), String> {
        for (name, condition) in &table.depends_on {
            let runs_on = self.service.get(name).is_some_and(|it| !it.once);
            if *condition == StartCondition::Completed && runs_on {
                return Err(format!(
                    "`depends_on` waits until `{name}` has completed; add `once = true` to `{name}`"
                ));
            }
        }
        let Some(address) = table.address else { return Ok(()) };
        if matches!(address.octets(), [0 | 127 | 224.., ..] | [10, 77, ..]) {
            return Err(format!(
                "`address` is {address}; use a unicast address outside 10.77.0.0/16, which Squall \
                 assigns"
            ));
        }
        match addresses.insert(address) {
            true => Ok(()),
            false => Err(format!("`address`: another service has {address}, too")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_line_and_the_fix() {
        for (fields, fix) in [
            ("role = 'bd'", "`[role.bd]` is missing"),
            ("depends_on.c = 'healthy'", "does not exist"),
            ("depends_on.b = 'healthy'", "remove an entry"),
            ("depends_on.a = 'completed'", "add `once = true` to `a`"),
            ("address = '10.0.0.1'", "another service has"),
            ("address = '10.77.0.2'", "outside 10.77.0.0/16"),
            ("hostname = 'a b'", "letters, digits"),
            ("comand = []", "did you mean `command`"),
            ("health = 1", "a shell command, or a list"),
            ("mounts.'a' = { type = 'tmpfs' }", "absolute path"),
            ("mounts.'/a' = { type = 'bind', source = '/dev/sda' }", "cannot be copied"),
            ("mounts.'/a' = { type = 'volume', source = '../a' }", "use `type = \"bind\"`"),
        ] {
            let first = "[service.a]\nrole = 'db'\naddress = '10.0.0.1'";
            let text = format!(
                "client = 'x'\nimage = 'y'\nrole.db.port = 1\n{first}\n[service.b]\n{fields}"
            );
            let error = ClusterFile::from_toml(&text).unwrap_err();
            assert!(error.starts_with("line 8,") && error.contains(fix), "{error}");
        }
    }
}
