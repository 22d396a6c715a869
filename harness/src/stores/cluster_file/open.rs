//! Builds the adapter, the fault runner and the feed command from the settings of a cluster file.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Result, anyhow};

use super::certificates::OPENSSL;
use super::container::NodeImage;
use super::fault_runner::CustomFaultRunner;
use super::feeds::ChangeFeedCommand;
use super::leaders::LeaderTracker;
use super::members::JoiningNodes;
use super::readiness::ClientPortTracker;
use super::requests::RequestProtocol;
use super::{ClusterFileAdapter, ClusterFileSettings, ClusterService, OpenRole};

use crate::host::sandbox::user::is_scratch;
use crate::stores::program::TestedProgram;
use crate::stores::recovery_times::StoreRecoveryTimes;
use crate::stores::{Member, SystemSettings, find_program};

impl ClusterFileSettings {
    /// Returns the timeout for a step such as node start-up. It is `base_timeout`, plus extra time
    /// if the cluster file declares slow restarts or failovers.
    pub(crate) fn timeout_with_recovery_time(&self, base_timeout: Duration) -> Duration {
        base_timeout
            + Duration::from_millis(
                self.spec().recovery_times.map_or(0, StoreRecoveryTimes::timeout_extension_ms),
            )
    }

    /// Returns an object that runs the user-defined fault commands of the cluster file against
    /// `members`. `has_row_table` adds the table of the `sql` workload to `$TABLES`.
    ///
    /// # Errors
    /// The same as for [`SystemSettings::open`].
    pub(crate) fn build_custom_fault_runner(
        &self,
        members: &[Member],
        program: Option<&TestedProgram>,
        has_row_table: bool,
    ) -> Result<CustomFaultRunner> {
        let described = self.build_system_under_test(program)?;
        let variables_of = |member: &Member| {
            let tables = self.cluster.table_list(has_row_table).into_iter();
            tables.fold(described.variables(member, members), |all, list| all.with("TABLES", list))
        };
        let cluster_wide = CustomFaultRunner::cluster_wide_variables(members, variables_of);
        let variables = members.iter().map(|member| (member.id.clone(), variables_of(member)));
        let variables = variables.chain([(String::new(), cluster_wide)]).collect();
        let (faults, files) = (self.cluster.fault.clone(), self.files.clone());
        let allowance = self.timeout_with_recovery_time(Duration::ZERO);
        Ok(CustomFaultRunner {
            faults,

            slots: Default::default(),
            print_note: |_| {},
            has_ready_check: self.cluster.ready.is_some(),
            variables,
            path: described.path,
            files,
            extra_timeout: allowance,
        })
    }

    /// Returns the command and environment with which to read a node's change feed. The command is
    /// the cluster file's client program.
    ///
    /// # Errors
    /// The same as for [`SystemSettings::open`].
    pub(crate) fn build_change_feed_command(
        &self,
        members: &[Member],
        program: Option<&TestedProgram>,
        log: PathBuf,
    ) -> Result<ChangeFeedCommand> {
        let described = self.build_system_under_test(program)?;
        let entry = |member: &Member| (member.id.clone(), described.variables(member, members));
        let variables = members.iter().map(entry).collect();
        let command = self.cluster.feed_command().cloned().unwrap_or_default();
        Ok(ChangeFeedCommand {
            command,
            variables,
            path: described.path,
            files: self.files.clone(),
            log,
        })
    }

    /// Resolves the node addresses of an existing cluster, one that Squall did not start.
    ///
    /// # Errors
    /// If a host name cannot be resolved.
    pub(crate) fn resolve_existing_cluster_nodes(&self) -> Result<Vec<Member>> {
        let endpoints = self.cluster.resolve_nodes().map_err(|why| anyhow!(why))?;
        Ok((1..).zip(&endpoints).map(|(number, endpoint)| endpoint.to_member(number)).collect())
    }

    pub(super) fn build_system_under_test(
        &self,
        program: Option<&TestedProgram>,
    ) -> Result<ClusterFileAdapter> {
        if !self.files.is_dir() {
            return Err(anyhow!(
                "the cluster file's directory {} does not exist; name the cluster file in its \
                 new place on the command line",
                self.files.display()
            ));
        }
        let is_elsewhere = self.cluster.describes_existing_cluster();
        if is_scratch(&self.files) && !is_elsewhere {
            return Err(anyhow!(
                "the cluster file is directly in {}, where the nodes cannot see it, because each \
                 node has a private version of that directory; move the file into a directory of \
                 its own",
                self.files.display()
            ));
        }
        if self.cluster.tls && find_program(OPENSSL).is_none() {
            return Err(anyhow!(
                "`tls = true` needs `openssl`, which was not found; install it with `apt-get \
                 install openssl`"
            ));
        }
        let path = std::env::var("PATH").unwrap_or_default();
        let (tested, has_images) = (program, !self.cluster.images().is_empty());
        let program = match tested.filter(|it| !has_images || it.path.is_file()) {
            Some(program) => {
                self.check_nodes_would_run(&program.path).map_err(|why| anyhow!(why))?;
                Some(program.path.clone())
            }
            None => self.configured_program().map_err(|why| anyhow!(why))?,
        };
        // Prefer tools next to the program, such as a leader query: they have the same version.
        let dir = program.as_deref().and_then(Path::parent);
        let path = dir.map_or(path.clone(), |dir| format!("{}:{path}", dir.display()));
        // Nodes may run through `squall maelstrom`, and Squall itself may not be in `PATH`.
        let own = std::env::current_exe().ok().and_then(|own| Some(own.parent()?.to_owned()));
        let path = own.map_or(path.clone(), |own| format!("{path}:{}", own.display()));
        let requests = RequestProtocol::from_cluster_file(&self.cluster, &self.files);
        let requests = requests.map_err(|error| anyhow!(error))?.map(Arc::new);
        let mut settings = self.clone();
        if let Some(program) = &program {
            settings.cluster = settings.cluster.with_program(program);
        }
        settings.cluster.secret_values = self.secret_values()?;
        let version = settings.query_version(&path, program.as_deref());
        let node_roles = settings.roles();
        let open = |(name, service, file): (Option<String>, Option<ClusterService>, _)| {
            let role = node_roles.iter().find(|role| Some(&role.name) == name.as_ref());
            let image = self.open_image(&file, service.is_some(), tested)?;
            Ok(OpenRole { role: role.cloned().unwrap_or_default(), file, image, service })
        };
        let roles: Vec<OpenRole> =
            settings.cluster.start_files().into_iter().map(open).collect::<Result<_>>()?;
        let version = version.or_else(|| self.cluster.server_version.clone());
        let version = version.or_else(|| {
            roles.iter().find_map(|open| open.image.as_ref()).map(NodeImage::display_name)
        });
        let places = self.cluster.resolve_nodes().map_err(|why| anyhow!(why))?;
        Ok(ClusterFileAdapter {
            settings,
            existing_nodes: places,
            program,
            roles,
            founders: OnceLock::new(),
            path,
            version,
            requests,
            grpc_tls: OnceLock::new(),
            built_in: OnceLock::new(),
            prober: Arc::default(),
            leaders: LeaderTracker::default(),
            client_ports: ClientPortTracker::default(),
            trials: Default::default(),
            redirect_targets: Default::default(),
            refusals: Default::default(),
            newcomers: JoiningNodes::default(),
            certificates: OnceLock::new(),
            client_pool: OnceLock::new(),
            client_log: OnceLock::new(),
            transaction_workload: OnceLock::new(),
            operation_timeout: OnceLock::new(),
        })
    }
}
