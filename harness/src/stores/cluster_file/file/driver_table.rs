//! The `[driver]` table of a cluster file: the user's own workload and checks.

use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_checker::history::driver_events::DriverCommand;

use crate::host::runner::TimeLimit;
use crate::stores::cluster_file::{ClusterFile, ClusterFileDuration};

const COUNT_MAX: u32 = 100;

const DEFAULT_TEST_COUNT: u32 = 3;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Your own programs, which run in the clients' network and are never the target of a fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DriverTable {
    /// The workload. It runs during the faults, and is started again whenever it exits with 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) run: Option<String>,
    /// The directory in the services' containers that holds the test templates, such as
    /// `/opt/antithesis/test/v1`. Their commands are the workload, instead of `run`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tests: Option<PathBuf>,
    /// With `tests`: the commands not to run, each as the start of `TEMPLATE/NAME` or of `NAME`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) skip: Vec<String>,
    /// The services whose own processes are the workload.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) services: Vec<String>,
    /// How many copies of `run`, or parallel test commands, are running at once. Defaults to 1, or
    /// to 3 with `tests`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) count: Option<u32>,
    /// A command that runs once, after the faults are healed and the drivers have ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) finally: Option<String>,
    /// A command that runs last. It must print a verdict, such as `VALID`, and exit with the
    /// matching exit code. `$HISTORY` is the history of the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::stores::cluster_file) check: Option<String>,
    /// The time limit of each command that runs before or after the faults. Defaults to `60s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timeout: Option<ClusterFileDuration>,
}

impl DriverTable {
    /// Returns the commands that are set, in the order in which they run.
    pub(crate) fn commands(&self) -> impl Iterator<Item = (DriverCommand, &str)> {
        use DriverCommand::{Check, Finally, Run};
        let all = [(Run, &self.run), (Finally, &self.finally), (Check, &self.check)];
        all.into_iter().filter_map(|(command, line)| Some((command, line.as_deref()?)))
    }

    pub(crate) fn line(&self, command: DriverCommand) -> Option<&str> {
        self.commands().find(|it| it.0 == command).map(|it| it.1)
    }

    pub(crate) fn n_copies(&self) -> u32 {
        let default = self.tests.as_ref().map(|_| DEFAULT_TEST_COUNT);
        default.or(self.run.as_ref().map(|_| 1)).map_or(0, |it| self.count.unwrap_or(it))
    }

    /// Returns whether something runs during the faults.
    pub(crate) fn has_workload(&self) -> bool {
        self.n_copies() > 0 || !self.services.is_empty()
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.time_limit().duration
    }

    pub(crate) fn time_limit(&self) -> TimeLimit {
        TimeLimit::new(self.timeout.map(|it| Duration::from_millis(it.as_ms())), DEFAULT_TIMEOUT)
    }
}

impl ClusterFile {
    pub(crate) fn driver(&self) -> Option<&DriverTable> {
        self.driver.as_ref()
    }

    pub(crate) fn driver_mut(&mut self) -> Option<&mut DriverTable> {
        self.driver.as_mut()
    }

    pub(in crate::stores::cluster_file) fn driver_lines(&self) -> impl Iterator<Item = String> {
        self.driver().into_iter().flat_map(DriverTable::commands).map(|(_, line)| line.to_owned())
    }

    /// Returns whether Squall sends operations of its own to the store.
    pub(crate) fn has_client(&self) -> bool {
        self.client.is_some() || self.request_transport().is_some() || self.protocol().is_some()
    }

    fn validate_service_workload(&self, driver: &DriverTable) -> Result<(), String> {
        let services = &self.service;
        let is_wrong = |name: &&String| services.get(*name).is_none_or(|it| it.once);
        if let Some(name) = driver.services.iter().find(is_wrong) {
            return Err(format!(
                "`driver.services` names `{name}`, which must be a service without `once`"
            ));
        }
        match &driver.tests {
            None if !driver.skip.is_empty() => Err("`driver.skip` needs `driver.tests`".into()),
            Some(_) if driver.run.is_some() || !driver.services.is_empty() => {
                Err("`driver.tests` replaces `run` and `services`; remove one of them".into())
            }
            Some(dir) if !dir.is_absolute() || self.images().is_empty() => {
                Err("`driver.tests` must be an absolute path in a container `image`".into())
            }
            _ => Ok(()),
        }
    }

    pub(in crate::stores::cluster_file) fn validate_driver(&self) -> Result<(), String> {
        let Some(driver) = self.driver() else { return Ok(()) };
        if let Some((command, _)) = driver.commands().find(|(_, line)| line.trim().is_empty()) {
            return Err(format!("`driver.{command}` is empty"));
        }
        self.validate_service_workload(driver)?;
        let is_taken = |name: &&str| ["SEED", "DRIVER", "SHARED", "HISTORY"].contains(name);
        if let Some(name) = self.settings.names().into_iter().find(is_taken) {
            return Err(format!("`driver` sets `${name}`; rename the setting of that name"));
        }
        let for_clients = [
            ("every_node_serves", self.every_node_serves),
            ("accepts_writes_again", self.accepts_writes_again == Some(true)),
            ("replicas_converge", self.replicas_converge),
            ("operations", self.operations.iter().any(|it| !it.is_empty())),
            ("rate", self.rate.is_some()),
        ];
        let unused = for_clients.iter().find(|(_, is_set)| *is_set && !self.has_client());
        match (driver.count, unused) {
            (Some(count), _) if !(1..=COUNT_MAX).contains(&count) => {
                Err(format!("`driver.count` is {count}, but must be between 1 and {COUNT_MAX}"))
            }
            _ if driver.commands().next().is_none() && !driver.has_workload() => {
                Err("`driver` needs `run`, `finally` or `check`, or else `tests` or `services`"
                    .into())
            }
            _ if !driver.has_workload() && driver.finally.is_none() && !self.has_client() => {
                Err("`driver.check` has nothing to check; add `driver.run` or a client".into())
            }
            (Some(_), _) if driver.n_copies() == 0 => {
                Err("`driver.count` needs `driver.run`".into())
            }
            _ if driver.timeout().is_zero() => Err("`driver.timeout` is 0".into()),
            (_, Some((field, _))) => Err(format!(
                "`{field}` needs `client`, `[http]` or `protocol`, because Squall does not see the \
                 requests of a driver"
            )),
            _ => Ok(()),
        }
    }
}
