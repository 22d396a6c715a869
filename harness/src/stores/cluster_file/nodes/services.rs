//! Assigns the services of a cluster file to its nodes, and gives each the file that applies to it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_checker::history::driver_events::AUXILIARY_PREFIX;

use crate::stores::SystemPlan;
use crate::stores::cluster_file::format::CommandVariables;
use crate::stores::cluster_file::service_table::{RestartPolicy, ServiceTable};
use crate::stores::cluster_file::{ClusterFile, START_TIMEOUT_MS};
use crate::support::spelling::suggest_or_list;

/// Least time allowed for the `setup_complete` signal.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(120);

/// A service with its place in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClusterService {
    /// The name of its table, or else that of its node.
    pub(crate) name: String,
    /// The name of its node, directory and network namespace.
    pub(crate) id: String,
    /// Whether `[driver]` lists its process as the workload.
    pub(crate) is_workload: bool,
    pub(crate) table: ServiceTable,
}

impl ClusterService {
    pub(crate) fn is_auxiliary(&self) -> bool {
        self.table.role.is_none()
    }

    pub(crate) fn is_optional(&self) -> bool {
        self.table.optional && self.is_auxiliary()
    }

    pub(crate) fn may_restart(&self) -> bool {
        self.table.restart.is_some_and(|it| it != RestartPolicy::No)
    }

    pub(crate) fn hostname(&self) -> &str {
        self.table.hostname.as_ref().unwrap_or(&self.name)
    }

    /// Returns all names that resolve to the service, beginning with its host name.
    pub(crate) fn host_names(&self) -> Vec<&str> {
        let aliases = self.table.aliases.iter().map(String::as_str);
        let (all, mut seen) = ([self.hostname(), &self.name], BTreeSet::new());
        all.into_iter().chain(aliases).filter(|name| seen.insert(*name)).collect()
    }

    /// Returns how long the service may take to become ready, or to finish.
    pub(crate) fn start_timeout(&self, default: Duration) -> Duration {
        self.table.start_timeout.map_or(default, |it| Duration::from_millis(it.as_ms()))
    }

    /// Returns the file that applies to the service, given that of its role.
    fn apply_to(&self, mut file: ClusterFile) -> ClusterFile {
        let table = self.table.clone();
        let has_command =
            table.run.is_some() || table.entrypoint.is_some() || table.command.is_some();
        if has_command || self.is_auxiliary() {
            (file.run, file.programs) = (table.run.unwrap_or_default(), Default::default());
        }
        if self.is_auxiliary() {
            (file.port, file.init, file.ready, file.data) = Default::default();
            file.config.clear();
        }
        file.config.extend(table.config);
        file.stop_signal = table.stop_signal.or(file.stop_signal);
        file.stop_grace_period = table.stop_grace_period.or(file.stop_grace_period);
        file.port = table.port.unwrap_or(file.port);
        file.image = table.image.or(file.image);
        match file.image {
            Some(_) => file.program = None,
            None => file.keep_image_env = None,
        }
        file
    }
}

/// Sorts `db2` before `db10`.
pub(crate) fn natural_sort_key(name: &str) -> (&str, usize, &str) {
    (name.trim_end_matches(|it: char| it.is_ascii_digit()), name.len(), name)
}

impl ClusterFile {
    /// Applies `omit`, gives each named service the fields of its role's `service` table, and sets
    /// the size of each role to the number of its services.
    pub(in crate::stores::cluster_file) fn resolve_services(&mut self) -> Result<(), String> {
        let workloads = self.driver().map(|it| it.services.clone()).unwrap_or_default();
        let written = (!self.omit.is_empty()).then(|| crate::support::codec::to_json(self));
        let mut omitted = std::mem::take(&mut self.omit);
        let known = Vec::from_iter(self.service.keys().chain(self.role.keys()).map(String::as_str));
        if let Some(name) = omitted.iter().find(|name| !known.contains(&name.as_str())) {
            let advice = suggest_or_list(name, &known);
            return Err(format!(
                "`omit` names `{name}`, which is neither a service nor a role{advice}"
            ));
        }
        // If a service and a role have the same name, it means the service.
        let is_role = |name: &&String| !self.service.contains_key(*name);
        let mut gone_roles: Vec<String> = omitted.iter().filter(is_role).cloned().collect();
        let named_roles: BTreeSet<String> =
            self.service.values().filter_map(|it| it.role.clone()).collect();
        for (name, service) in &mut self.service {
            let Some(role) = service.role.clone() else { continue };
            omitted.extend(gone_roles.contains(&role).then(|| name.clone()));
            let Some(role) = self.role.get(&role) else { continue };
            service.inherit(role.service.clone().unwrap_or_default());
            if service.once || workloads.contains(name) {
                (service.role, service.port) = (None, None);
                service.image = service.image.take().or(role.image.clone());
            }
        }
        self.service.retain(|name, _| !omitted.contains(name));
        let mut sizes: BTreeMap<String, u32> = BTreeMap::new();
        for role in self.service.values().filter_map(|it| it.role.clone()) {
            *sizes.entry(role).or_default() += 1;
        }
        for (name, role) in self.role.iter_mut().filter(|(name, _)| named_roles.contains(*name)) {
            role.service = None;
            match sizes.get(name).copied().unwrap_or(0) {
                0 => gone_roles.push(name.clone()),
                count => role.count = role.count.or(Some(count)),
            }
        }
        self.role.retain(|name, _| !gone_roles.contains(name));
        if self.role.is_empty() && !gone_roles.is_empty() {
            return Err(
                "no node is left: every service is omitted, runs once or is the workload".into()
            );
        }
        self.role.values_mut().for_each(|role| role.after.retain(|it| !gone_roles.contains(it)));
        for service in self.service_tables_mut() {
            service.depends_on.retain(|name, _| !omitted.contains(name));
        }
        written.inspect(|text| self.drop_omitted_secrets(text));
        Ok(())
    }

    /// Returns the named services and the `service` tables of the roles.
    fn service_tables_mut(&mut self) -> impl Iterator<Item = &mut ServiceTable> {
        self.service.values_mut().chain(self.role.values_mut().flat_map(|it| &mut it.service))
    }

    /// Returns the services that are nodes, in their order, and then the auxiliary services.
    pub(crate) fn services(&self) -> Vec<ClusterService> {
        let named = |role: Option<&String>| {
            let mut own = Vec::from_iter(self.service.iter());
            own.retain(|(_, table)| table.role.as_ref() == role);
            own.sort_by_key(|(name, _)| natural_sort_key(name));
            own.into_iter().map(|(name, table)| (name.clone(), table.clone()))
        };
        let mut roles = Vec::from_iter(&self.role);
        roles.sort_by_key(|(_, role)| role.order);
        let (mut all, mut numbers) = (Vec::new(), 1..);
        for (role_name, role) in roles {
            let mut own = named(Some(role_name));
            for (index, number) in (1..=role.n_nodes()).zip(&mut numbers) {
                let id = format!("n{number}");
                let unnamed = || Some((id.clone(), role.service.clone()?));
                let Some((name, mut table)) = own.next().or_else(unnamed) else { continue };
                table.role = Some(role_name.clone());
                table.store |= role.clients && self.protocol().is_some();
                let identity = CommandVariables::default()
                    .with("NODE", id.clone())
                    .with("ID", number.to_string())
                    .with("INDEX", index.to_string());
                all.push((name, id, table, identity));
            }
        }
        for (name, table) in named(None) {
            all.push((
                name.clone(),
                format!("{AUXILIARY_PREFIX}{name}"),
                table,
                Default::default(),
            ));
        }
        let service = |(name, id, mut table, identity): (_, _, ServiceTable, CommandVariables)| {
            let sources = table.mounts.values_mut().flat_map(|mount| &mut mount.source);
            for text in sources.chain(&mut table.hostname).chain(&mut table.aliases) {
                *text = identity.render(text);
            }
            let is_workload = self.driver().is_some_and(|it| it.services.contains(&name));
            ClusterService { name, id, is_workload, table }
        };
        all.into_iter().map(service).collect()
    }

    /// Returns the file that applies to each service, and to each role that has no services, with
    /// the name of the role. Auxiliary services come last, and have no role.
    pub(in crate::stores::cluster_file) fn start_files(
        &self,
    ) -> Vec<(Option<String>, Option<ClusterService>, ClusterFile)> {
        let (services, mut all) = (self.services(), Vec::new());
        let roles = self.role_files().into_iter().map(|(name, file)| (Some(name), file));
        for (role, mut file) in roles.chain([(None, self.clone())]) {
            let n_before = all.len();
            for service in services.iter().filter(|service| service.table.role == role) {
                // A service's file lists no services. Copying them would take quadratic time.
                file.service.clear();
                all.push((role.clone(), Some(service.clone()), service.apply_to(file.clone())));
            }
            if all.len() == n_before && role.is_some() {
                all.push((role, None, file));
            }
        }
        all
    }

    /// Returns how long to wait for the `setup_complete` signal, or `None` if nothing sends it.
    pub(crate) fn setup_signal_timeout(&self) -> Option<Duration> {
        let own = self.services().into_iter().map(|it| it.start_timeout(Duration::ZERO));
        self.setup_complete.then(|| own.fold(SIGNAL_TIMEOUT, Duration::max))
    }
}

impl SystemPlan {
    /// Returns [`ClusterFile::services`], or none for a built-in system.
    pub(crate) fn services(&self) -> Vec<ClusterService> {
        match self {
            SystemPlan::ClusterFile(file) => file.cluster.services(),
            _ => Vec::new(),
        }
    }

    /// Returns how much longer than the start of one node the set-up of the services may take.
    pub(crate) fn service_setup_time_max(&self) -> Duration {
        let SystemPlan::ClusterFile(file) = self else { return Duration::ZERO };
        let (services, usual) = (self.services(), Duration::from_millis(START_TIMEOUT_MS));
        let is_awaited = |it: &&ClusterService| {
            it.table.start_timeout.is_some()
                || services.iter().any(|other| other.table.depends_on.contains_key(&it.name))
        };
        let waits = services.iter().filter(is_awaited).map(|it| it.start_timeout(usual));
        waits.chain(file.cluster.setup_signal_timeout()).sum()
    }
}
