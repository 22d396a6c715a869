//! Adapter for any database described by a cluster file, which says how to start nodes and how
//! clients send requests.
//!
//! Commands are shell lines, and a client is any program that reads and writes lines. This keeps
//! the cost of trying Squall low: users need not write a Rust adapter first.

mod answer;
mod asker;
mod certificates;
mod container;
mod doors;
mod elsewhere;
mod feeds;
mod format;
mod http_client;
mod leaders;
mod log_table;
mod members;
mod own_faults;
mod prefixed;
mod program_client;
mod promise;
mod settings;
mod span;
mod tested;
mod told_error;
mod transactions;
mod trial;
mod usual;
mod version;
mod words;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Result, anyhow};
use squall_checker::history::mark::REFUSED;
use squall_workloads::{StoreClient, TransactionKind};

use self::asker::Asker;
use self::certificates::Certificates;
pub use self::certificates::Shown;
use self::doors::Doors;
use self::elsewhere::Place;
pub(crate) use self::feeds::{FeedProgram, FeedPrograms};
use self::format::Variables;
pub use self::format::{ClusterFile, HttpTable, Refusal};
pub(crate) use self::http_client::TOLD_ERROR;
use self::http_client::{HttpClient, Requests};
use self::leaders::Leaders;
pub(crate) use self::log_table::LogRules;
pub use self::log_table::{Expression, LeaderExpression, LogTable};
use self::members::Newcomers;
pub use self::own_faults::OwnFault;
pub(crate) use self::own_faults::{OwnFaults, Step};
use self::prefixed::Prefixed;
pub(crate) use self::program_client::CUT_SHORT;
use self::program_client::{ProgramClient, Programs};
pub use self::promise::{Lease, Promise};
pub use self::settings::Settings;
pub use self::span::Span;
use super::{
    Ask, Asked, ClientWork, Entry, Joining, Member, NodeFiles, NodeStatus, Peers, Standing, System,
};
use crate::sandbox::place::NodeCommand;
use crate::sandbox::user::{Task, is_scratch};
use crate::systems::maelstrom;

/// Timeout for nodes to become ready; some databases copy their data first.
pub(crate) const START_BOUND_MS: u64 = 60_000;

/// Timeout for adding or removing a member. Some stores refuse changes for seconds after a
/// partition, and send a new member all their data.
const JOIN_BOUND: Duration = Duration::from_secs(12);

/// Timeout for the concurrent smoke tests of all workloads but the first.
const TRIALS_BOUND: Duration = Duration::from_secs(2);

/// Timeout for `setup`, and again for the first client port to open; longer for a slow store.
const SETUP_BOUND: Duration = Duration::from_secs(30);

/// The [`System`] implementation for a cluster file.
pub(super) struct Described {
    settings: Settings,
    /// Node addresses of an existing cluster; empty if Squall starts the nodes.
    places: Vec<Place>,
    /// The value of `$PROGRAM`.
    program: Option<PathBuf>,
    /// The container image that the nodes run from, if any.
    source: Option<container::Source>,
    /// The `PATH` for all commands.
    path: String,
    version: Option<String>,
    requests: Option<Arc<Requests>>,
    asker: Arc<Asker>,
    leaders: Leaders,
    doors: Doors,
    newcomers: Newcomers,
    /// TLS certificates, created when the first node starts if TLS is enabled.
    certificates: OnceLock<Result<Certificates, String>>,
    /// The client programs, set once the members are known.
    programs: OnceLock<Arc<Programs>>,
    /// Log file for the client programs' error output.
    client_log: OnceLock<PathBuf>,
    /// The kind of transactions that clients run, if any.
    transactions: OnceLock<Option<TransactionKind>>,
}

impl Described {
    fn variables(&self, member: &Member, members: &[Member]) -> Variables {
        let Settings { files, cluster, .. } = &self.settings;
        let variables =
            Variables::of(member, members, files, cluster.peers.as_deref().unwrap_or("$IP"))
                .with("PROMISES", cluster.promises.name().to_owned());
        let variables = match &self.program {
            Some(program) => variables.with(tested::PROGRAM, program.display().to_string()),
            None => variables,
        };
        let Some(place) = self.place_of(&member.id) else { return variables };
        let all = self.places.iter().map(|place| &*place.said).collect::<Vec<_>>();
        variables
            .with("NODE", place.host.clone())
            .with("HOST", place.host.clone())
            .with("IP", place.at.ip().to_string())
            .with("PORT", place.at.port().to_string())
            .with("PEERS", all.join(","))
            .outside()
    }

    /// Returns the address of a node in an existing cluster; `n2` is the file's second entry.
    fn place_of(&self, node: &str) -> Option<&Place> {
        let number: usize = node.strip_prefix('n')?.parse().ok()?;
        self.places.get(number.checked_sub(1)?)
    }

    /// Returns the address at which clients reach `member`.
    fn door_of(&self, member: &Member) -> SocketAddr {
        let usual = || SocketAddr::from((member.address, self.settings.cluster.port));
        self.place_of(&member.id).map_or_else(usual, |place| place.at)
    }

    /// Returns the run's key prefix if the cluster is an existing one. It contains the timestamp
    /// from the name of the run directory, which is found through the client log's path.
    fn prefix(&self) -> Option<String> {
        if self.places.is_empty() {
            return None;
        }
        let run = self.client_log.get().and_then(|log| log.parent()?.file_name()?.to_str());
        let time = run.and_then(|run| run.split('-').next()).unwrap_or("run");
        Some(format!("squall-{time}-"))
    }

    /// Returns the variables for a command that concerns only `member`, without its peers.
    fn of_node(&self, member: &Member) -> Variables {
        let nodes = self.settings.nodes.to_string();
        let variables = self.variables(member, std::slice::from_ref(member)).with("N", nodes);
        match self.certificates.get() {
            Some(Ok(made)) => variables.with("TLS", made.of_clients().display().to_string()),
            _ => variables,
        }
    }

    fn programs(&self, member: &Member) -> Arc<Programs> {
        let kind = || self.transactions.get().copied().flatten();
        let new =
            || self.new_programs(member, kind()).expect("a file without `[http]` has clients");
        Arc::clone(self.programs.get_or_init(new))
    }

    /// Creates client programs that are smoke-tested with a transaction of `kind`, or else with an
    /// operation. Returns `None` if the clients use `[http]`.
    fn new_programs(
        &self,
        member: &Member,
        kind: Option<TransactionKind>,
    ) -> Option<Arc<Programs>> {
        let command = self.settings.cluster.client.clone().filter(|_| self.requests.is_none())?;
        let (path, files) = (self.path.clone(), self.settings.files.clone());
        let (leaders, log) = (self.leaders.clone(), self.client_log.get().cloned());
        let programs = Programs::new(command, self.of_node(member), (path, files), log, leaders);
        let told = self.places.iter().map(|place| place.said.clone()).collect();
        Some(Arc::new(programs.asked_first(kind).telling(told)))
    }
}

impl System for Described {
    fn describe(&self) -> String {
        match &self.version {
            Some(version) => format!("{} ({version})", self.settings.name),
            None => self.settings.name.clone(),
        }
    }

    /// Returns the cluster file's directory, the program, the `PATH` directories and the image,
    /// which a scratch tmpfs could otherwise hide.
    fn binaries(&self) -> Vec<PathBuf> {
        let folders = std::env::split_paths(&self.path)
            .filter(|folder| folder.is_dir() && !is_scratch(folder));
        let own = std::iter::once(self.settings.files.clone()).chain(self.program.clone());
        let image = self.source.iter().map(container::Source::folder);
        own.chain(folders).chain(image).collect()
    }

    fn command(&self, member: &Member, peers: Peers<'_>, files: &NodeFiles) -> NodeCommand {
        let init = self.settings.cluster.init.clone();
        // A node that joins a running cluster starts with an empty data directory each time.
        let (members, state, first) = match peers.entry {
            Some(Entry { life, members }) => {
                let beside = files.data.with_extension(format!("begun-{life}"));
                (&members[..], "existing", Some((init.unwrap_or_else(|| ":".into()), beside)))
            }
            None => {
                let beside = files.data.with_extension("begun");
                (peers.founders, "new", init.map(|line| (line, beside)))
            }
        };
        let variables = self.variables(member, members).with("STATE", state.into());
        if let Some(source) = &self.source {
            let begun = first.map_or_else(|| files.data.with_extension("begun"), |(_, mark)| mark);
            let tls = self.certify_first(member, files);
            return self.container(source, &variables, (files, begun, tls));
        }
        let run = self.settings.cluster.run.clone();
        let task = Task { run, folder: Some(files.data.clone()), first };
        let (program, args) = task.command();
        let mut env = variables.environment(&self.path);
        env.insert("HOME".into(), files.data.display().to_string());
        let set = self.settings.cluster.client.as_deref().and_then(maelstrom::set_of);
        env.extend(set.map(|set| (maelstrom::SET.to_owned(), set.to_owned())));
        let tls = self.certify_first(member, files);
        env.extend(tls.map(|folder| ("TLS".to_owned(), folder.display().to_string())));
        NodeCommand { program, args, env }
    }

    fn status<'a>(&'a self, member: &'a Member) -> Ask<'a, Result<NodeStatus>> {
        Box::pin(async move { Ok(self.status_of(member).await) })
    }

    fn is_leader<'a>(&'a self, member: &'a Member) -> Ask<'a, Result<Option<bool>>> {
        Box::pin(async move {
            let Some(leader) = &self.settings.cluster.leader else {
                // A node is known not to be the leader if it redirects or its client port never
                // opened.
                let serves_nobody = self.doors.is_closed(&member.id);
                let leads = self.leaders.leads(&member.id).filter(|leads| !leads);
                return Ok(if serves_nobody { Some(false) } else { leads });
            };
            Ok(Some(match self.leaders.leads(&member.id) {
                Some(leads) => leads,
                None => self.ask(member, leader).await.is_ok(),
            }))
        })
    }

    fn certify(&self, member: &Member, has_expired: bool) -> Result<()> {
        self.made_certificates()?.renew(member, has_expired)
    }

    fn shown_certificate(&self, member: &Member) -> Shown {
        self.made_certificates()
            .map_or_else(|why| Shown::Nothing(format!("{why:#}")), |made| made.look(member))
    }

    fn joining(&self) -> Joining {
        match self.settings.cluster.members {
            Some(_) => Joining::Announced,
            None => Joining::Started,
        }
    }

    fn join_bound(&self) -> Duration {
        self.settings.limit(JOIN_BOUND)
    }

    fn standing<'a>(&'a self, member: &'a Member) -> Ask<'a, Result<Option<Standing>>> {
        Box::pin(self.standing_of(member))
    }

    fn change_members<'a>(
        &'a self,
        leader: &'a Member,
        add: &'a [Member],
        remove: &'a [Member],
    ) -> Ask<'a, Asked> {
        Box::pin(self.change(leader, add, remove))
    }

    fn promote<'a>(&'a self, _leader: &'a Member, member: &'a Member) -> Ask<'a, Asked> {
        Box::pin(self.accept(member))
    }

    fn client(&self, member: &Member, name: &str) -> Box<dyn StoreClient> {
        let client = self.client_of(member, name);
        match self.prefix() {
            Some(prefix) => Box::new(Prefixed::new(client, &prefix)),
            None => client,
        }
    }

    fn serves_clients(&self, member: &Member) -> bool {
        !self.doors.is_closed(&member.id)
    }

    fn first_files(&self) -> Option<PathBuf> {
        self.source.as_ref().map(container::Source::files)
    }

    fn port(&self) -> Option<u16> {
        Some(self.settings.cluster.port)
    }

    fn try_more<'a>(&'a self, members: &'a [Member], work: &'a ClientWork) -> Ask<'a, Result<()>> {
        Box::pin(async move {
            let tried = tokio::time::timeout(TRIALS_BOUND, trial::once(self, members, work)).await;
            tried.unwrap_or_else(|_| Err(anyhow!("the smoke test took longer than 2 s")))?;
            let Some(first) = members.first().filter(|_| self.requests.is_none()) else {
                return Ok(());
            };
            // Start one extra client program, as the smoke test may have killed one.
            let stocked = self.programs(first).stock(members, work.clients as usize + 1).await;
            stocked.map_err(|error| anyhow!("the client program failed: {error}"))
        })
    }

    /// Runs `setup` and smoke-tests the workload's operations.
    fn begin<'a>(&'a self, members: &'a [Member], work: &'a ClientWork) -> Ask<'a, Result<()>> {
        Box::pin(async move {
            let Some(first) = members.first() else { return Ok(()) };
            let bound = self.settings.limit(SETUP_BOUND);
            if let Some(setup) = &self.settings.cluster.setup {
                let variables = self.variables(first, members);
                let place = (&*self.path, &*self.settings.files);
                let done = asker::run(setup, &variables, place, bound).await;
                done.map_err(|error| anyhow!("`setup`: {error}"))?;
            }
            self.watch_leaders(members);
            self.wait_for_a_door(members, bound).await?;
            // Cannot fail: no client has been created yet.
            let _ = self.client_log.set(work.log.clone());
            let _ = self.transactions.set(work.transactions);
            let trial = trial::of(self, members, work);
            if self.requests.is_some() {
                trial.await?;
                return self.hear_of_leaders().await;
            }
            // Start the client programs during the smoke test: interpreters are slow to start, and
            // the test has to wait for the nodes anyway.
            let programs = self.programs(first);
            let stock = programs.stock(members, work.clients as usize);
            let (tried, stocked) = tokio::join!(trial, stock);
            tried?;
            stocked.map_err(|error| anyhow!("the client program failed: {error}"))?;
            self.hear_of_leaders().await
        })
    }
}

impl Described {
    /// Creates a client that does not prefix its keys.
    fn client_of(&self, member: &Member, name: &str) -> Box<dyn StoreClient> {
        if let Some(requests) = &self.requests {
            return Box::new(HttpClient {
                node: member.id.clone(),
                address: self.door_of(member),
                requests: Arc::clone(requests),
                variables: self.of_node(member),
                leaders: self.leaders.clone(),
                has_leader: self.settings.cluster.leader.is_some(),
                doors: self.doors.clone(),
                connection: None,
            });
        }
        Box::new(ProgramClient::new(self.programs(member), name, &member.id))
    }
}
