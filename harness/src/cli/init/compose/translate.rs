//! Translates the keys of each Compose service into the fields of a `[service.NAME]` table. Every
//! key is translated, ignored with a note, or refused.

use std::collections::BTreeSet;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde_json::Value;

use super::images::ImageFacts;
use super::model::{
    ComposeFileGrant, ComposeHealthCheck, ComposeMount, ComposeService, duration_ms, literal,
    template,
};
use super::mounted_text::MountedText;
use super::resolve::ResolvedProject;
use crate::host::sandbox::user::is_scratch;
use crate::stores::cluster_file::service_table::{
    MountKind, MountTable, PostStartHook, RestartPolicy, ServiceCommand, ServiceTable,
    StartCondition,
};
use crate::stores::cluster_file::{
    ClusterFileDuration, START_TIMEOUT_MS, is_kernel_path, natural_sort_key,
};
use crate::support::exit::usage;
use crate::support::parse::path::{normalize, relative_path};

/// Keys without which a service still works: limits, logging, and how an engine manages it.
const HARMLESS_KEYS: &str = "annotations attach blkio_config cap_add cap_drop cgroup_parent \
    develop dns dns_opt dns_search group_add init isolation logging mac_address oom_kill_disable \
    oom_score_adj pids_limit platform pre_stop pull_policy pull_refresh_after read_only \
    security_opt shm_size storage_opt sysctls ulimits";

/// How the names of further harmless keys begin.
const HARMLESS_PREFIXES: [&str; 3] = ["cpu", "mem", "x-"];

/// Keys that Squall refuses, unless they ask for what every service has.
const USUAL_MODES: [(&str, &str); 5] = [
    ("network_mode", "bridge"),
    ("network_mode", "default"),
    ("ipc", "private"),
    ("ipc", "shareable"),
    ("cgroup", "private"),
];

/// Keys whose effect is already in the rest of the JSON.
const RESOLVED_KEYS: [&str; 4] = ["env_file", "extends", "label_file", "profiles"];

/// The label with which Antithesis set-ups exempt a service from faults.
const NO_FAULTS_LABEL: &str = "com.antithesis.exclude_from_faults";

const TMPFS_OPTIONS: [&str; 5] = ["size=", "mode=", "uid=", "gid=", "nr_inodes="];

const DURATION_MS_MAX: u64 = 600_000;

/// One container of a Compose project.
#[derive(Debug, Clone, Default)]
pub(super) struct ImportedService {
    pub(super) name: String,
    /// The name in the Compose file, which the replicas of a service share.
    pub(super) origin: String,
    pub(super) table: ServiceTable,
    /// The context, Dockerfile and target, if Compose builds the image.
    pub(super) build: Option<String>,
    /// The TCP ports in `ports` and `expose`.
    pub(super) ports: Vec<u16>,
    /// Those of them that are in `ports`.
    pub(super) published: Vec<u16>,
    /// The text of the small files in the bind mounts.
    pub(super) mounted: MountedText,
    /// The sources of the bind mounts on this machine, each with its target.
    pub(super) binds: Vec<(PathBuf, PathBuf)>,
    /// The properties of the image; `None` if it is missing.
    pub(super) image: Option<ImageFacts>,
    pub(super) is_exempt_from_faults: bool,
    pub(super) is_omitted: bool,
    pub(super) ignored: BTreeSet<String>,
    pub(super) comments: Vec<String>,
}

struct ServiceTranslator<'a> {
    project: &'a ResolvedProject,
    /// The directory of the cluster file.
    out: &'a Path,
    from: &'a ComposeService,
    to: ImportedService,
}

/// Returns the containers of `project`, with paths for a cluster file in `out`.
pub(super) fn translate_services(
    project: &ResolvedProject,
    out: &Path,
) -> Result<Vec<ImportedService>> {
    let mut all = Vec::new();
    for (name, from) in &project.model.services {
        let to = ImportedService { name: name.clone(), origin: name.clone(), ..Default::default() };
        let service = ServiceTranslator { project, out, from, to }.translate();
        let replicas = from.deploy.get("replicas").and_then(Value::as_u64);
        let count = replicas.or(from.scale.map(u64::from)).unwrap_or(1);
        for number in 1..=count.clamp(1, 1_000) {
            let mut copy = service.clone();
            if count > 1 {
                copy.name = format!("{name}-{number}");
                copy.table.aliases.push(name.clone());
            }
            if from.container_name.is_none() && !project.model.name.is_empty() {
                copy.table.aliases.push(format!("{}-{name}-{number}", project.model.name));
            }
            copy.is_omitted = count == 0;
            copy.comments.extend((count == 0).then(|| "Omitted: it has 0 replicas.".into()));
            all.push(copy);
        }
    }
    all.sort_by(|one, other| natural_sort_key(&one.name).cmp(&natural_sort_key(&other.name)));
    if let Some(pair) = all.windows(2).find(|pair| pair[0].name == pair[1].name) {
        let what = format!("a service and a replica are both called `{}`", pair[0].name);
        return Err(usage(what, "rename the service in the Compose file"));
    }
    connect_services(project, &mut all);
    Ok(all)
}

/// Translates the keys by which a service refers to others.
fn connect_services(project: &ResolvedProject, all: &mut [ImportedService]) {
    for index in 0..all.len() {
        let from = &project.model.services[&all[index].origin];
        for (name, dependency) in &from.depends_on {
            let condition = match dependency.condition.as_str() {
                "service_healthy" => StartCondition::Healthy,
                "service_completed_successfully" => StartCondition::Completed,
                _ => StartCondition::Started,
            };
            let mut names = Vec::new();
            for other in all.iter_mut().filter(|other| other.origin == *name) {
                other.table.once |= condition == StartCondition::Completed;
                names.push((other.name.clone(), condition));
            }
            all[index].ignored.extend(names.is_empty().then(|| format!("depends_on: {name}")));
            all[index].table.depends_on.extend(names);
        }
        let links = from.links.iter().filter_map(|link| link.split_once(':'));
        let links = links.map(|(service, alias)| (alias.to_owned(), service.to_owned()));
        for (alias, target) in links.chain(extra_hosts(&from.extra_hosts)) {
            let is_meant = |it: &&mut ImportedService| {
                it.origin == target || it.table.address.is_some_and(|own| own.to_string() == target)
            };
            match all.iter_mut().find(is_meant) {
                Some(other) => other.table.aliases.push(alias),
                None => drop(all[index].ignored.insert(format!("extra_hosts: {alias}"))),
            }
        }
    }
    for ImportedService { name, origin, table, .. } in all {
        let services = project.model.services.values();
        let mut dependencies = services.filter_map(|it| it.depends_on.get(origin));
        table.optional = table.once && dependencies.all(|it| it.required == Some(false));
        let mut seen =
            BTreeSet::from_iter(table.hostname.clone().into_iter().chain([name.clone()]));
        table.aliases.retain(|alias| seen.insert(alias.clone()));
        table.hostname.take_if(|hostname| hostname == name);
    }
}

/// Returns each name of `extra_hosts` with its address. Compose prints a list, or an object.
fn extra_hosts(hosts: &Value) -> Vec<(String, String)> {
    let listed =
        hosts.as_array().into_iter().flatten().filter_map(|it| it.as_str()?.split_once(['=', ':']));
    let named = hosts
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, it)| (&**name, it.as_str().unwrap_or("")));
    listed.chain(named).map(|(name, address)| (name.to_owned(), address.to_owned())).collect()
}

/// Returns `path` as a cluster file in `out` should name it: relative if it is part of the project.
pub(super) fn path_in_file(path: &Path, project: &ResolvedProject, out: &Path) -> String {
    let n_common = path.iter().zip(&project.dir).take_while(|(one, other)| one == other).count();
    let is_near = path.starts_with(&project.dir) || n_common > 3;
    let path = if is_near { relative_path(path, out) } else { path.to_owned() };
    path.to_string_lossy().into_owned()
}

fn words(list: &[String]) -> Vec<String> {
    list.iter().map(|word| template(word)).collect()
}

impl ServiceTranslator<'_> {
    fn translate(mut self) -> ImportedService {
        let (from, project) = (self.from, &self.project.model);
        let built = || format!("{}-{}", project.name, self.to.name).to_lowercase();
        let variables = from.environment.iter();
        self.to.table = ServiceTable {
            image: Some(from.image.clone().unwrap_or_else(built)),
            entrypoint: from.entrypoint.as_deref().map(words),
            command: from.command.as_deref().map(words),
            user: from.user.as_deref().map(literal).filter(|user| !matches!(&**user, "" | ":")),
            workdir: from.working_dir.as_deref().map(literal),
            stdin_open: from.stdin_open || from.tty,
            env: variables
                .filter_map(|(name, it)| Some((name.clone(), template(it.as_ref()?))))
                .collect(),
            ..ServiceTable::default()
        };
        let recipe =
            |it: &Value| format!("{} {} {}", it["context"], it["dockerfile"], it["target"]);
        self.to.build = from.build.as_ref().map(recipe);
        self.to.is_exempt_from_faults = from.labels.contains_key(NO_FAULTS_LABEL);
        self.translate_network();
        from.volumes.iter().for_each(|mount| self.translate_mount(mount));
        for entry in &from.tmpfs {
            let (target, options) = entry.split_once(':').unwrap_or((entry, ""));
            self.add_tmpfs(target, options);
        }
        from.secrets
            .iter()
            .for_each(|it| self.translate_file(it, &project.secrets, "/run/secrets"));
        from.configs.iter().for_each(|it| self.translate_file(it, &project.configs, "/"));
        from.healthcheck.iter().for_each(|check| self.translate_health_check(check));
        self.translate_lifecycle();
        self.sort_other_keys();
        self.to.mounted = MountedText::read(self.to.binds.iter().map(|bind| &*bind.0));
        self.to
    }

    fn ignore(&mut self, key: &str) {
        self.to.ignored.insert(key.to_owned());
    }

    fn refuse(&mut self, feature: String) {
        self.to.table.unsupported.push(feature);
    }

    fn translate_network(&mut self) {
        let (from, table) = (self.from, &mut self.to.table);
        table.hostname.clone_from(&from.hostname);
        table.aliases.extend(from.container_name.clone());
        let in_domain = from.hostname.iter().zip(&from.domainname);
        table.aliases.extend(in_domain.map(|(host, domain)| format!("{host}.{domain}")));
        let mut addresses = Vec::new();
        for own in from.networks.values().flatten() {
            table.aliases.extend(own.aliases.clone());
            addresses.extend(own.ipv4_address);
            self.to.ignored.extend(own.other.keys().map(|key| format!("networks: {key}")));
        }
        table.address = addresses.first().copied();
        // Docker also resolves `NAME.NETWORK`. Few files use that, so add it only if this one does.
        let services = self.project.model.services.values();
        let texts: Vec<&String> = services
            .flat_map(|it| it.environment.values().flatten().chain(it.command.iter().flatten()))
            .collect();
        let networks = from.networks.keys().filter_map(|it| self.project.model.networks.get(it));
        for network in networks.filter_map(|network| network["name"].as_str()) {
            let names = from.container_name.iter().chain([&self.to.name]);
            let names = names.map(|name| format!("{name}.{network}"));
            table.aliases.extend(names.filter(|name| texts.iter().any(|it| it.contains(name))));
        }
        if addresses.len() > 1 {
            self.refuse("ipv4_address in several networks".into());
        }
        if from.networks.len() > 1 {
            self.ignore("networks: all services share one");
        }
        let published =
            from.ports.iter().filter(|it| it.get("protocol").is_none_or(|it| it == "tcp"));
        let published =
            published.filter_map(|port| u16::try_from(port.get("target")?.as_u64()?).ok());
        let exposed =
            from.expose.iter().map(|it| it.as_str().map_or(it.to_string(), str::to_owned));
        let exposed = exposed.filter_map(|port| port.trim_end_matches("/tcp").parse::<u16>().ok());
        self.to.published = published.collect();
        self.to.ports = self.to.published.iter().copied().chain(exposed).collect();
    }

    fn add_mount(&mut self, target: &str, mount: MountTable) {
        let target = normalize(&Path::new("/").join(literal(target)));
        self.to.table.mounts.insert(target.to_string_lossy().into_owned(), mount);
    }

    fn add_tmpfs(&mut self, target: &str, options: &str) {
        let is_known = |option: &&str| TMPFS_OPTIONS.iter().any(|it| option.starts_with(it));
        let options = options.split(',').filter(is_known).collect::<Vec<_>>().join(",");
        let options = Some(options).filter(|options| !options.is_empty());
        self.add_mount(target, MountTable { options, ..MountTable::new(MountKind::Tmpfs, None) });
    }

    fn add_bind(&mut self, source: &str, target: &str, read_only: bool) {
        let path = normalize(&self.project.dir.join(literal(source)));
        let (shown, kind) = (path.display(), path.metadata().map(|it| it.file_type()));
        if path.ends_with("docker.sock") || path.ends_with("podman.sock") {
            return self.refuse(format!("a mount of the Docker socket {shown}"));
        }
        let is_special = kind.as_ref().is_ok_and(|it| it.is_socket() || it.is_fifo());
        let is_for_kernel = is_kernel_path(target.as_ref()) && !target.starts_with("/dev/shm");
        if is_special || is_for_kernel || (is_kernel_path(&path) && !is_scratch(&path)) {
            return self.refuse(format!("a mount of the host's {shown}"));
        }
        if kind.is_err() || is_scratch(&path) {
            let why = if kind.is_err() { "does not exist" } else { "is not copied" };
            self.to.comments.push(format!("The source of {target} {why}, so it starts empty."));
        }
        let source = path_in_file(&path, self.project, self.out).replace('$', "$$");
        self.add_mount(
            target,
            MountTable { read_only, ..MountTable::new(MountKind::Bind, Some(source)) },
        );
        self.to.binds.push((path, literal(target).into()));
    }

    fn translate_mount(&mut self, mount: &ComposeMount) {
        let ComposeMount { kind, source, target, read_only, .. } = mount;
        let volume = source.as_ref().and_then(|name| self.project.model.volumes.get(name));
        let volume = volume.unwrap_or(&Value::Null);
        let options = &volume["driver_opts"];
        match (kind.as_str(), source, options["device"].as_str()) {
            ("bind", Some(source), _) => self.add_bind(source, target, *read_only),
            ("tmpfs", ..) => {
                let size = mount.tmpfs.get("size").map(|it| format!("size={it}").replace('"', ""));
                let mode = mount.tmpfs["mode"].as_u64().map(|mode| format!("mode={mode:o}"));
                self.add_tmpfs(target, &Vec::from_iter(size.into_iter().chain(mode)).join(","));
            }
            ("volume", _, Some(device))
                if options["o"].as_str().is_some_and(|it| it.contains("bind")) =>
            {
                self.add_bind(device, target, *read_only);
            }
            ("volume", ..) if !mount.volume.contains_key("subpath") => {
                if volume["external"] == true
                    || volume["external"].is_object()
                    || !options.is_null()
                {
                    self.to.comments.push(format!("{target} starts as a new, local volume."));
                }
                self.to.ignored.extend(mount.volume.keys().map(|key| format!("volumes: {key}")));
                let source = source.clone().filter(|name| !name.is_empty());
                let table = MountTable::new(MountKind::Volume, source);
                self.add_mount(target, MountTable { read_only: *read_only, ..table });
            }
            ("volume", ..) => self.refuse(format!("subpath in the mount {target}")),
            _ => self.refuse(format!("the {kind} mount {target}")),
        }
    }

    /// Translates a secret or a config, whose default place is in `dir`.
    fn translate_file(
        &mut self,
        grant: &ComposeFileGrant,
        defined: &std::collections::BTreeMap<String, Value>,
        dir: &str,
    ) {
        let target = Path::new(dir).join(grant.target.as_ref().unwrap_or(&grant.source));
        let (target, definition) = (target.to_string_lossy(), defined.get(&grant.source));
        let field = |name: &str| definition.and_then(|it| it[name].as_str());
        self.to.ignored.extend(grant.other.keys().map(|key| format!("{key} of {target}")));
        let mode = grant.other.get("mode");
        let mode =
            mode.and_then(|it| it.as_u64().or_else(|| u64::from_str_radix(it.as_str()?, 8).ok()));
        match (field("file"), field("content")) {
            (None, _) if mode.is_some_and(|mode| mode & 0o111 != 0) => {
                self.refuse(format!("an executable mode for {target}"));
            }
            (Some(file), _) => self.add_bind(file, &target, true),
            (_, Some(text)) => drop(self.to.table.config.insert(literal(&target), template(text))),
            _ => self.refuse(format!("{target} from `environment` or an external source")),
        }
    }

    fn translate_health_check(&mut self, check: &ComposeHealthCheck) {
        let table = &mut self.to.table;
        table.health = match check.disable {
            true => Some(ServiceCommand::Words(Vec::new())),
            false => ServiceCommand::from_health_test(&words(&check.test)),
        };
        table.health_timeout =
            duration_ms(&check.timeout).filter(|ms| *ms > 0).and_then(to_duration_field);
        // Docker gives up after the start period and this many checks.
        let checks_ms = duration_ms(&check.interval)
            .unwrap_or(30_000)
            .saturating_mul(check.retries.unwrap_or(3));
        let start_ms = duration_ms(&check.start_period).unwrap_or(0).saturating_add(checks_ms);
        let is_stated = check.retries.is_some() || !check.start_period.is_null();
        table.start_timeout = (is_stated && start_ms > START_TIMEOUT_MS)
            .then_some(start_ms)
            .and_then(to_duration_field);
    }

    fn translate_lifecycle(&mut self) {
        let policy = self.from.deploy.get("restart_policy").and_then(|it| it["condition"].as_str());
        self.to.table.restart = match policy.or(self.from.restart.as_deref()) {
            Some("always" | "unless-stopped" | "any") => Some(RestartPolicy::Always),
            Some(policy) if policy.starts_with("on-failure") => Some(RestartPolicy::OnFailure),
            _ => None,
        };
        match self.from.stop_signal.clone().map(TryInto::try_into).transpose() {
            Ok(signal) => self.to.table.stop_signal = signal,
            Err(_) => self.to.ignored.extend(["stop_signal".into()]),
        }
        self.to.table.stop_grace_period =
            duration_ms(&self.from.stop_grace_period).and_then(to_duration_field);
        for hook in &self.from.post_start {
            let list = hook.get("command").and_then(Value::as_array).into_iter().flatten();
            let command =
                ServiceCommand::Words(list.filter_map(Value::as_str).map(template).collect());
            let user = hook.get("user").and_then(Value::as_str).map(literal);
            self.to.table.post_start.push(PostStartHook { command, user });
            for key in hook.keys().filter(|key| !["command", "user"].contains(&key.as_str())) {
                self.refuse(format!("{key} in post_start"));
            }
        }
    }

    fn sort_other_keys(&mut self) {
        let from = self.from;
        let listed = [
            ("ports", from.ports.len()),
            ("expose", from.expose.len()),
            ("labels", from.labels.len()),
        ];
        listed.iter().filter(|(_, count)| *count > 0).for_each(|(key, _)| self.ignore(key));
        let is_set = |value: &Value| {
            !value.is_null() && *value != false && value.as_object().is_none_or(|it| !it.is_empty())
        };
        for (key, value) in from.deploy.iter().filter(|(_, value)| is_set(value)) {
            match key.as_str() {
                "replicas" | "restart_policy" => {}
                _ if is_set(&value["reservations"]["devices"]) => {
                    self.refuse("devices in deploy".into())
                }
                _ => self.ignore(&format!("deploy: {key}")),
            }
        }
        let others = from
            .other
            .iter()
            .filter(|(key, it)| is_set(it) && !RESOLVED_KEYS.contains(&key.as_str()));
        for (key, value) in others {
            let is_harmless = HARMLESS_KEYS.split(' ').any(|own| own == key)
                || HARMLESS_PREFIXES.iter().any(|prefix| key.starts_with(prefix));
            match value.as_str() {
                _ if is_harmless => self.ignore(key),
                Some(value) if USUAL_MODES.contains(&(key, value)) => self.ignore(key),
                Some(value) => self.refuse(format!("{key}: {value}")),
                None => self.refuse(key.clone()),
            }
        }
    }
}

fn to_duration_field(ms: u64) -> Option<ClusterFileDuration> {
    format!("{}ms", ms.min(DURATION_MS_MAX)).try_into().ok()
}
