//! Applies the fields of a service to its start command, and runs its health check and hooks.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, anyhow};

use super::services::ClusterService;
use crate::host::image::ImageConfig;
use crate::host::runner::TimeLimit;
use crate::host::sandbox::exec::ExecSpec;
use crate::stores::Member;
use crate::stores::cluster_file::format::CommandVariables;
use crate::stores::cluster_file::service_table::ServiceCommand;
use crate::stores::cluster_file::{ClusterFileAdapter, OpenRole};

/// The same as Docker's.
const DEFAULT_HEALTH_TIMEOUT: Duration = Duration::from_secs(30);

/// Pause after a failed health check, which has cost a process.
const HEALTH_RETRY_PAUSE: Duration = Duration::from_millis(200);

impl ClusterService {
    /// Returns the service's own environment variables.
    pub(in crate::stores::cluster_file) fn environment(
        &self,
        variables: &CommandVariables,
    ) -> Vec<(String, String)> {
        self.table.env.iter().map(|(name, text)| (name.clone(), variables.render(text))).collect()
    }

    /// Returns the configuration of an image with the service's fields applied, as Docker does.
    pub(in crate::stores::cluster_file) fn configure(
        &self,
        image: &ImageConfig,
        variables: &CommandVariables,
    ) -> ImageConfig {
        let (table, mut config) = (&self.table, image.clone());
        let render = |words: &Vec<String>| words.iter().map(|it| variables.render(it)).collect();
        if let Some(words) = &table.entrypoint {
            config.entry_point = render(words);
            config.command.retain(|_| words.is_empty());
        }
        if let Some(words) = table.command.as_ref().filter(|words| !words.is_empty()) {
            config.command = render(words);
        }
        config.user = table.user.clone().unwrap_or(config.user);
        config.folder = table.workdir.as_ref().map_or(config.folder, |it| Path::new("/").join(it));
        let own = self.environment(variables).into_iter();
        config.environment.extend(own.map(|(name, value)| format!("{name}={value}")));
        config
    }
}

impl ClusterFileAdapter {
    fn exec_spec(&self, member: &Member, command: &ServiceCommand) -> ExecSpec {
        let variables = match (&self.role_of(member).image, self.node_variables(member)) {
            (Some(_), variables) => self.container_variables(&variables),
            (None, variables) => variables,
        };
        let words = command.to_words().into_iter().map(|word| variables.render(&word));
        ExecSpec::new(&member.id, words.collect())
    }

    /// Runs the health check of a service. Returns `None` if it has none.
    pub(in crate::stores::cluster_file) async fn run_health_check(
        &self,
        member: &Member,
    ) -> Option<Result<(), String>> {
        let OpenRole { service, image, .. } = self.role_of(member);
        let table = &service.as_ref()?.table;
        let spec = match &table.health {
            Some(command) => self.exec_spec(member, command),
            None => {
                let command = ServiceCommand::from_health_test(&image.as_ref()?.config().health)?;
                ExecSpec::new(&member.id, command.to_words())
            }
        };
        spec.words.first()?;
        let timeout = table.health_timeout.map(|it| Duration::from_millis(it.as_ms()));
        let result = spec.run(TimeLimit::new(timeout, DEFAULT_HEALTH_TIMEOUT)).await;
        if result.is_err() {
            tokio::time::sleep(HEALTH_RETRY_PAUSE).await;
        }
        Some(result.map_err(|why| format!("its health check {why}")))
    }

    /// Runs the `post_start` commands of a service, each within `timeout`.
    pub(in crate::stores::cluster_file) async fn run_hooks(
        &self,
        member: &Member,
        timeout: Duration,
    ) -> Result<()> {
        let Some(ClusterService { table, .. }) = &self.role_of(member).service else {
            return Ok(());
        };
        let limit = TimeLimit::new(table.start_timeout.and(Some(timeout)), timeout);
        for hook in &table.post_start {
            let spec = self.exec_spec(member, &hook.command);
            let spec = ExecSpec { user: hook.user.clone(), keeps_background: true, ..spec };
            spec.run(limit).await.map_err(|why| anyhow!("its `post_start` command {why}"))?;
        }
        Ok(())
    }
}
