//! The plan's settings for a database that a cluster file describes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use squall_checker::history::mark::{LEASE_MS, MODEL};
use squall_nemeses::disk::Rules;
use squall_nemeses::{Capability, FaultInfo};
use squall_workloads::{Function, Kind, TransactionKind};

use super::Described;
use super::certificates::PROGRAM as OPENSSL;
use super::container::Source;
use super::doors::Doors;
use super::feeds::FeedPrograms;
use super::format::{ClusterFile, programs_of};
use super::http_client::Requests;
use super::leaders::Leaders;
use super::members::Newcomers;
use super::own_faults::OwnFaults;
use super::span::Span;
use crate::client::Bind;
use crate::image;
use crate::sandbox::user::is_scratch;
use crate::systems::program::{Program, sha256};
use crate::systems::rhythm::Rhythm;
use crate::systems::{Member, System, SystemSettings, find_program};

/// File stem of the default cluster file, `squall.toml`.
const USUAL_STEM: &str = "squall";

/// Minimum time between faults if the file gives no recovery times. Some stores take seconds to
/// elect a leader.
const SETTLES_IN_MS: u64 = 3_000;

/// Default limit, in operations per second, for an existing cluster that Squall does not own.
const RATE_USUAL: u32 = 100;

/// The settings of a database that is described by a cluster file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// The name of the cluster file, without its extension.
    pub name: String,
    /// Number of nodes in the cluster.
    pub nodes: u32,
    /// The directory of the cluster file, available to commands as `$FILES`.
    pub files: PathBuf,
    /// The contents of the cluster file.
    pub cluster: ClusterFile,
    /// The SHA-256 hash of each program and script that the cluster file's commands refer to.
    #[serde(default)]
    pub programs: std::collections::BTreeMap<PathBuf, String>,
}

impl Settings {
    /// Parses `text`, the contents of the cluster file at `path`.
    ///
    /// # Errors
    /// A one-line message with the location and the invalid value.
    pub fn read(path: &Path, text: &str, nodes: u32) -> Result<Settings, String> {
        let cluster = ClusterFile::from_toml(text)?;
        if let Some(http) = &cluster.http {
            Requests::of(http)?;
        }
        let path = std::path::absolute(path).map_err(|error| error.to_string())?;
        let files = path.parent().unwrap_or(Path::new("/")).to_owned();
        let name = name_of(&path);
        let find = |word: &str| find_program(word);
        let nodes = if cluster.is_elsewhere() {
            u32::try_from(cluster.nodes.len()).unwrap_or(u32::MAX)
        } else {
            nodes
        };
        // A command that runs inside an image is not a program on this machine.
        let run = Some(&cluster.run).filter(|_| cluster.image.is_none());
        let lines = [run, cluster.client.as_ref(), cluster.init.as_ref()];
        let programs = lines.into_iter().flatten().flat_map(|line| programs_of(line, &files, find));
        let hashed = |path: PathBuf| Some((path.clone(), sha256(&path).ok()?));
        let programs = programs.filter_map(hashed).collect();
        let mut settings = Settings { name, nodes, programs, files, cluster };
        let own = settings.own_program().ok().flatten();
        settings.programs.extend(own.and_then(hashed));
        Ok(settings)
    }

    /// Returns the system name for the cluster file at `path`, without reading the file.
    pub(crate) fn name_at(path: &Path) -> String {
        std::path::absolute(path).map_or_else(|_| String::new(), |path| name_of(&path))
    }

    /// Returns the path of the plan's cluster file, if the file still exists.
    pub(crate) fn file(&self) -> Option<PathBuf> {
        let names = [self.name.as_str(), USUAL_STEM].map(|stem| format!("{stem}.toml"));
        let mut files = names.into_iter().map(|name| self.files.join(name));
        files.find(|file| file.is_file() && name_of(file) == self.name)
    }
}

/// Derives a system's name from the absolute path of its cluster file.
fn name_of(path: &Path) -> String {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    // The default file name identifies nothing, so use the directory's name.
    match path.parent().and_then(Path::file_name) {
        Some(folder) if stem == USUAL_STEM => folder.to_string_lossy().into_owned(),
        _ => stem,
    }
}

/// Interns `text` as a static string. This leaks one string per distinct cluster file name.
fn kept(text: &str) -> &'static str {
    static KEPT: OnceLock<Mutex<BTreeSet<&'static str>>> = OnceLock::new();
    let mut kept = KEPT.get_or_init(Mutex::default).lock().expect("no holder of this lock panics");
    if let Some(known) = kept.get(text) {
        return known;
    }
    let text: &'static str = Box::leak(text.to_owned().into_boxed_str());
    kept.insert(text);
    text
}

impl SystemSettings for Settings {
    fn name(&self) -> &'static str {
        kept(&self.name)
    }

    fn nodes(&self) -> u32 {
        self.nodes
    }

    fn port(&self) -> u16 {
        self.cluster.port
    }

    fn functions(&self) -> &'static [Function] {
        match self.cluster.http {
            Some(_) => &[Function::Read, Function::Write],
            None => &Function::ALL,
        }
    }

    fn transactions(&self) -> Result<(), String> {
        match self.cluster.http {
            Some(_) => {
                Err("`[http]` requests cannot express a transaction; set `client` to a client \
                     program instead"
                    .into())
            }
            None => Ok(()),
        }
    }

    fn queues_and_locks(&self) -> Result<(), String> {
        match self.cluster.http {
            Some(_) => {
                Err("`[http]` supports only reads and writes; set `client` to a client program \
                     instead"
                    .into())
            }
            None => Ok(()),
        }
    }

    fn says_of_objects(&self, workload: &str) -> Map<String, Value> {
        let model = self.cluster.promises.model_of(workload);
        let lease = self.cluster.lease.filter(|_| workload == TransactionKind::Lock.name());
        let model = model.map(|model| (MODEL.to_owned(), model.name().into()));
        let lease = lease.map(|lease| (LEASE_MS.to_owned(), lease.as_ms().into()));
        model.into_iter().chain(lease).collect()
    }

    fn promises(&self) -> Option<String> {
        self.cluster.promises.isolation().map(str::to_owned)
    }

    fn promises_of(&self, workload: &str) -> Option<String> {
        self.cluster.promises.isolation_of(workload).map(str::to_owned)
    }

    fn promises_anything_of(&self, workload: &str) -> bool {
        self.cluster.promises.is_made_of(workload)
    }

    fn declared_workloads(&self) -> Option<Vec<&str>> {
        Some(self.cluster.promises.workloads().unwrap_or_else(|| vec![Kind::Register.name()]))
    }

    fn settles_in_ms(&self, latency_ms: u64) -> u64 {
        let own_ms = self.rhythm().map_or(SETTLES_IN_MS, Rhythm::cycle_ms);
        own_ms + 25 * latency_ms
    }

    fn rhythm(&self) -> Option<Rhythm> {
        let ClusterFile { returns, takes_over, .. } = &self.cluster;
        let is_known = returns.is_some() || takes_over.is_some();
        is_known.then(|| Rhythm {
            returns_ms: returns.map_or(0, Span::as_ms),
            takes_over_ms: takes_over.map_or(0, Span::as_ms),
        })
    }

    fn validate(&self) -> Result<(), String> {
        if !(1..=100).contains(&self.nodes) {
            return Err(format!(
                "--nodes {}: the number of nodes must be between 1 and 100",
                self.nodes
            ));
        }
        self.cluster.validate()
    }

    fn capabilities(&self) -> Vec<Capability> {
        let leader = self.cluster.leader.as_ref().map(|_| Capability::Leader);
        if self.cluster.is_elsewhere() {
            return leader.into_iter().collect();
        }
        let members = self.cluster.members.as_ref();
        let members = members.map_or(&[][..], |_| &[Capability::Membership, Capability::Grow]);
        [Capability::Kill, Capability::Pause, Capability::Restart]
            .into_iter()
            .chain(leader)
            .chain(members.iter().copied())
            .chain(self.cluster.tls.then_some(Capability::Certificates))
            .collect()
    }

    /// Databases expect a journalling file system.
    fn disk_rules(&self) -> Rules {
        Rules::Ext4Ordered
    }

    fn disclaims_kind(&self, fault: &FaultInfo) -> Option<String> {
        let is_listed = self.cluster.disclaims.iter().any(|kind| kind == fault.name);
        is_listed.then(|| "the cluster file lists this fault as not tolerated (`disclaims`)".into())
    }

    fn usual_bind(&self) -> Bind {
        if self.cluster.leader.is_some() { Bind::Follow } else { Bind::Node }
    }

    /// Over HTTP, a node may redirect clients to another node whether or not there is a leader. A
    /// node that passes its `ready` command may still serve no clients.
    fn replicas_may_refuse(&self) -> bool {
        let ClusterFile { leader, http, ready, .. } = &self.cluster;
        leader.is_some() || http.is_some() || ready.is_some()
    }

    fn is_described(&self) -> bool {
        true
    }

    fn is_elsewhere(&self) -> bool {
        self.cluster.is_elsewhere()
    }

    fn rate_max(&self) -> Option<u32> {
        self.cluster.is_elsewhere().then(|| self.cluster.rate.unwrap_or(RATE_USUAL))
    }

    fn own_kinds(&self) -> Vec<&'static FaultInfo> {
        self.cluster.own_kinds()
    }

    fn program_names(&self) -> Vec<String> {
        self.programs_of_nodes()
    }

    fn usual_program(&self) -> Result<(PathBuf, String)> {
        if let Some(image) = &self.cluster.image {
            let unpacked = image::open(image, &self.files)?;
            return Ok((unpacked.folder, unpacked.image.name));
        }
        if let Some(own) = self.own_program().map_err(|why| anyhow!(why))? {
            return Ok((own, String::new()));
        }
        let line = if self.is_elsewhere() { self.cluster.client.as_ref() } else { None };
        let line = line.unwrap_or(&self.cluster.run);
        let first = programs_of(line, &self.files, find_program).into_iter().next();
        let path = first
            .context("cannot identify the program under test from the cluster file's commands")?;
        Ok((path, String::new()))
    }

    fn version_in(&self, said: &str) -> Result<String> {
        Ok(said.lines().next().unwrap_or_default().chars().take(80).collect())
    }

    fn open(&self, _latency_ms: u64, program: Option<&Program>) -> Result<Box<dyn System>> {
        Ok(Box::new(self.described(program)?))
    }
}

impl Settings {
    /// Returns `base` plus the extra time allowed if the file declares the store to be slow.
    pub(crate) fn limit(&self, base: Duration) -> Duration {
        base + Duration::from_millis(self.rhythm().map_or(0, Rhythm::allowance_ms))
    }

    /// Builds the runner for the file's custom faults on these members.
    ///
    /// # Errors
    /// As [`SystemSettings::open`].
    pub(crate) fn own_faults(
        &self,
        members: &[Member],
        program: Option<&Program>,
    ) -> Result<OwnFaults> {
        let described = self.described(program)?;
        let of = |member: &Member| described.variables(member, members);
        let of_none = OwnFaults::of_none(members, of);
        let variables = members.iter().map(|member| (member.id.clone(), of(member)));
        let variables = variables.chain([(String::new(), of_none)]).collect();
        let (faults, files) = (self.cluster.fault.clone(), self.files.clone());
        let allowance = self.limit(Duration::ZERO);
        Ok(OwnFaults { faults, variables, path: described.path, files, allowance })
    }

    /// Builds the change feeds, which run the client program.
    ///
    /// # Errors
    /// As [`SystemSettings::open`].
    pub(crate) fn feeds(
        &self,
        members: &[Member],
        (program, log): (Option<&Program>, PathBuf),
    ) -> Result<FeedPrograms> {
        let described = self.described(program)?;
        let of = |member: &Member| (member.id.clone(), described.variables(member, members));
        let variables = members.iter().map(of).collect();
        let command = self.cluster.client.clone().unwrap_or_default();
        Ok(FeedPrograms {
            command,
            variables,
            path: described.path,
            files: self.files.clone(),
            log,
        })
    }

    /// Returns the members of an external cluster, which is already running.
    ///
    /// # Errors
    /// If a host name cannot be resolved.
    pub(crate) fn members_elsewhere(&self) -> Result<Vec<Member>> {
        let places = self.cluster.places().map_err(|why| anyhow!(why))?;
        Ok((1..).zip(&places).map(|(number, place)| place.member(number)).collect())
    }

    fn described(&self, program: Option<&Program>) -> Result<Described> {
        if !self.files.is_dir() {
            return Err(anyhow!(
                "the cluster file's directory {} does not exist; run the cluster file directly \
                 with `squall run FILE.toml`",
                self.files.display()
            ));
        }
        let is_elsewhere = self.cluster.is_elsewhere();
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
        let source = self.source(program)?;
        let program = match program.filter(|_| source.is_none()) {
            Some(program) => {
                self.starts(&program.path).map_err(|why| anyhow!(why))?;
                Some(program.path.clone())
            }
            None => self.own_program().map_err(|why| anyhow!(why))?,
        };
        // Prefer tools next to the program, such as a leader query: they have the same version.
        let folder = program.as_deref().and_then(Path::parent);
        let path = folder.map_or(path.clone(), |folder| format!("{}:{path}", folder.display()));
        // Nodes may run through `squall maelstrom`, and Squall itself may not be in `PATH`.
        let own = std::env::current_exe().ok().and_then(|own| Some(own.parent()?.to_owned()));
        let path = own.map_or(path.clone(), |own| format!("{path}:{}", own.display()));
        let requests = self.cluster.http.as_ref().map(Requests::of).transpose();
        let requests = requests.map_err(|error| anyhow!(error))?.map(Arc::new);
        let mut settings = self.clone();
        if let Some(program) = &program {
            settings.cluster = settings.cluster.of_program(program);
        }
        let version = settings.version(&path, program.as_deref());
        let version = version.or_else(|| source.as_ref().map(Source::name));
        let places = self.cluster.places().map_err(|why| anyhow!(why))?;
        Ok(Described {
            settings,
            places,
            program,
            source,
            path,
            version,
            requests,
            asker: Arc::default(),
            leaders: Leaders::default(),
            doors: Doors::default(),
            newcomers: Newcomers::default(),
            certificates: OnceLock::new(),
            programs: OnceLock::new(),
            client_log: OnceLock::new(),
            transactions: OnceLock::new(),
        })
    }
}
