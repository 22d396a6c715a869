//! Lists the commands of a cluster file, wherever in the file they are.

use std::collections::BTreeMap;

use super::driver_table::DriverTable;
use super::program_table::ProgramTable;
use super::service_table::{MountKind, ServiceTable};
use crate::stores::cluster_file::ClusterFile;
use crate::stores::cluster_file::requests::RequestTable;

/// Text in which variables are replaced, with the path of its field, such as `role.db.run`.
type NamedTemplates<'a> = Vec<(String, &'a mut String)>;

fn named<'a>(table: &str, fields: Vec<(&str, Option<&'a mut String>)>) -> NamedTemplates<'a> {
    fields.into_iter().filter_map(|(name, text)| Some((format!("{table}{name}"), text?))).collect()
}

fn program_and_config_templates<'a>(
    table: &str,
    programs: &'a mut BTreeMap<String, ProgramTable>,
    config: &'a mut BTreeMap<String, String>,
) -> NamedTemplates<'a> {
    let commands = programs.iter_mut().flat_map(|(name, it)| {
        named(
            &format!("{table}programs.{name}."),
            vec![("run", it.run.as_mut()), ("ready", it.ready.as_mut())],
        )
    });
    commands
        .chain(config.iter_mut().map(|(path, text)| (format!("{table}config.{path:?}"), text)))
        .collect()
}

/// Returns whether a field of [`ClusterFile::templates_mut`] is a configuration file or the value
/// of a variable.
pub(in crate::stores::cluster_file) fn is_config_file(field: &str) -> bool {
    field.ends_with('"')
}

impl ClusterFile {
    /// Returns all commands and configuration files.
    pub(crate) fn templates_mut(&mut self) -> NamedTemplates<'_> {
        let own = vec![
            ("init", self.init.as_mut()),
            ("run", Some(&mut self.run).filter(|run| !run.is_empty())),
            ("first_run", self.first_run.as_mut()),
            ("ready", self.ready.as_mut()),
            ("setup", self.setup.as_mut()),
            ("client", self.client.as_mut()),
            ("feed_client", self.feed_client.as_mut()),
            ("leader", self.leader.as_mut()),
            ("leads", self.leads.as_mut()),
            ("members", self.members.as_mut()),
            ("join", self.join.as_mut()),
            ("leave", self.leave.as_mut()),
            ("version", self.version.as_mut()),
        ];
        let mut all = named("", own);
        let requests = self.command.iter_mut().flat_map(RequestTable::requests_mut);
        all.extend(requests.map(|(name, line)| (format!("command.{name}"), line)));
        all.extend(program_and_config_templates("", &mut self.programs, &mut self.config));
        if let Some(DriverTable { run, finally, check, .. }) = &mut self.driver {
            let own = [("run", run), ("finally", finally), ("check", check)];
            all.extend(named("driver.", own.map(|(name, line)| (name, line.as_mut())).into()));
        }
        for (name, role) in &mut self.role {
            let table = format!("role.{name}.");
            let own = vec![
                ("init", role.init.as_mut()),
                ("run", role.run.as_mut()),
                ("ready", role.ready.as_mut()),
                ("leader", role.leader.as_mut()),
                ("leads", role.leads.as_mut()),
            ];
            all.extend(named(&table, own));
            all.extend(program_and_config_templates(&table, &mut role.programs, &mut role.config));
            let own = role.service.iter_mut().flat_map(ServiceTable::templates_mut);
            all.extend(own.map(|(field, text)| (format!("{table}service.{field}"), text)));
        }
        for (name, service) in &mut self.service {
            let own = service.templates_mut().into_iter();
            all.extend(own.map(|(field, text)| (format!("service.{name}.{field}"), text)));
        }

        for (name, fault) in &mut self.fault {
            let steps = vec![
                ("start", fault.start.as_mut()),
                ("hold", fault.hold.as_mut()),
                ("inspect", fault.inspect.as_mut()),
                ("end", fault.end.as_mut()),
                ("check", fault.check.as_mut()),
            ];
            all.extend(named(&format!("fault.{name}."), steps));
        }
        all
    }

    /// Returns the lines of `[command]`.
    pub(in crate::stores::cluster_file) fn request_commands(&self) -> Vec<String> {
        let mut table = self.command.clone();
        table.iter_mut().flat_map(RequestTable::requests_mut).map(|it| it.1.clone()).collect()
    }

    /// Returns whether the paths in a field of [`ClusterFile::templates_mut`] are those of an image.
    pub(crate) fn is_inside_image(&self, field: &str) -> bool {
        let is_in = |table: &str, name: &str| field.starts_with(&format!("{table}.{name}."));
        let named = self.service.iter().find(|(name, _)| is_in("service", name)).map(|it| it.1);
        let role = self.role.iter().find(|(name, _)| {
            is_in("role", name) || named.is_some_and(|it| it.role.as_ref() == Some(name))
        });
        let service = named.or(role.and_then(|(_, role)| role.service.as_ref()));
        let has_image = self.image.is_some()
            || role.is_some_and(|(_, role)| role.image.is_some())
            || service.is_some_and(|service| service.image.is_some());
        has_image && ClusterFile::is_used_on_a_node(field)
    }

    /// Returns whether relative paths in a field start in a node's directory instead of `$FILES`.
    pub(crate) fn is_used_on_a_node(field: &str) -> bool {
        let starts_node = matches!(field.rsplit('.').next(), Some("run" | "first_run" | "init"));
        let in_role = field.strip_prefix("role.").and_then(|rest| rest.split_once('.'));
        let is_of_service = in_role.map_or(field, |(_, rest)| rest).starts_with("service.");
        (starts_node && field != "driver.run") || is_config_file(field) || is_of_service
    }

    /// Returns the fields that name a program, an image or the source of a bind mount.
    pub(crate) fn host_paths_mut(&mut self) -> Vec<&mut String> {
        let mut paths = Vec::from_iter(self.program.iter_mut().chain(&mut self.image));
        let mut services = Vec::from_iter(self.service.values_mut());
        for role in self.role.values_mut() {
            paths.extend(&mut role.image);
            services.extend(&mut role.service);
        }
        for ServiceTable { image, mounts, .. } in services {
            let binds = mounts.values_mut().filter(|mount| mount.kind == MountKind::Bind);
            paths.extend(binds.flat_map(|mount| &mut mount.source).chain(image));
        }
        paths
    }

    /// Returns the commands that start programs of the host, beginning with the roles that serve
    /// clients.
    pub(in crate::stores::cluster_file) fn host_start_commands(&self) -> Vec<String> {
        let mut files = self.start_files();
        files.sort_by_key(|(role, ..)| {
            !role.as_ref().is_some_and(|it| self.role_serves_clients(it))
        });
        let on_host = files.iter().map(|(.., file)| file).filter(|file| file.image.is_none());
        let commands = on_host.flat_map(ClusterFile::start_commands).map(|(_, it)| it.to_owned());
        commands.chain(self.first_run.clone()).collect()
    }
}
