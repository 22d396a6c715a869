//! Guesses which services are nodes of the store, and groups similar ones into roles.

use std::collections::BTreeSet;

use super::images::SdkUse;
use super::products::{ProductKind, has_application_word, has_name};
use super::translate::ImportedService;
use crate::stores::cluster_file::service_table::{RestartPolicy, StartCondition};

const DASHBOARD_NAMES: &str = "grafana prometheus pushgateway alertmanager jaeger zipkin kibana \
    dashboard exporter adminer pgadmin phpmyadmin redisinsight commander mongo-express kafdrop akhq \
    cadvisor portainer tidb-vision ui gui";

/// Words in the names of services that run once.
const JOB_WORDS: &str = "init initdb initializer setup migrate migration migrations migrator seeder bootstrap configurator job";

/// Parts of the commands that make servers a cluster.
const JOIN_WORDS: &str = "cluster join meet replicaof slaveof replication initiate add_node";

/// The last words in the names of services that use the store.
const CLIENT_WORDS: &str =
    "client clients cli driver tester test tests checker loadgen bench benchmark";

/// Programs that send some requests and exit.
const CLI_PROGRAMS: &str =
    "redis-cli valkey-cli psql mysql mariadb mc mongosh mongo etcdctl curl wget";

/// Words that name a node's first state, which a failover changes.
const STATE_WORDS: &str = "master primary leader seed slave replica secondary follower standby";

/// Services that are nodes of one role.
#[derive(Debug, Clone, Default)]
pub(super) struct GuessedRole {
    pub(super) name: String,
    /// Indexes of the services.
    pub(super) members: Vec<usize>,
    pub(super) port: Option<u16>,
    pub(super) serves_clients: bool,
    pub(super) leader: Option<&'static str>,
    pub(super) comments: Vec<String>,
}

/// Splits a name into words and numbers.
fn name_parts(name: &str) -> Vec<String> {
    let name = name.to_lowercase();
    let parts = name.as_bytes().chunk_by(|one, next| {
        (one.is_ascii_digit() && next.is_ascii_digit())
            || (one.is_ascii_alphabetic() && next.is_ascii_alphabetic())
    });
    let parts = parts.filter(|part| part[0].is_ascii_alphanumeric());
    parts.map(|part| String::from_utf8_lossy(part).into_owned()).collect()
}

/// Returns the words of a name without its last index: `shard 01` for `shard01-a`.
fn without_index(name: &str) -> Vec<String> {
    let mut parts = name_parts(name);
    let is_letter = parts.len() > 1 && parts.last().is_some_and(|last| last.len() == 1);
    let number = parts.iter().rposition(|part| part.starts_with(|it: char| it.is_ascii_digit()));
    if let Some(index) = if is_letter { Some(parts.len() - 1) } else { number } {
        parts.remove(index);
    }
    parts
}

fn is_among(word: &str, words: &str) -> bool {
    words.split(' ').any(|own| own == word)
}

/// Returns what the nodes of one role share in their names.
fn stem(name: &str) -> Vec<String> {
    without_index(name).into_iter().filter(|word| !is_among(word, STATE_WORDS)).collect()
}

impl ImportedService {
    /// Returns whether the settings of this service have a name or the address of `other`.
    fn mentions(&self, other: &ImportedService) -> bool {
        let address = other.table.address.map(|it| it.to_string());
        let names =
            [&other.name].into_iter().chain(&other.table.hostname).chain(&other.table.aliases);
        let names: Vec<&String> = names.chain(&address).collect();
        // Programs, users and databases are often named like a service.
        let is_login = |key: &str| {
            has_name(key, "user pass") || key.ends_with("_DB") || key.ends_with("_DATABASE")
        };
        let values = self.table.env.iter().filter(|(key, it)| !is_login(key) || it.contains(':'));
        let values = values.map(|it| it.1).chain(self.table.config.values()).map(String::as_str);
        let text = Vec::from_iter(self.command_words().into_iter().skip(1).chain(values)).join(" ");
        // A host name may follow `//`, but is not part of a path.
        let text = text.replace("//", " ");
        let words = text.split(|it: char| !it.is_ascii_alphanumeric() && !"-_./".contains(it));
        let mut words = words.filter_map(|word| word.split('/').next());
        // As in `minio{1...4}` and `redis-$i`.
        let prefix = other.name.strip_suffix(|it: char| it.is_ascii_digit());
        let is_in_range =
            |prefix| ["{", "$"].iter().any(|it| text.contains(&format!("{prefix}{it}")));
        self.name != other.name
            && (words.any(|word| names.iter().any(|name| *name == word))
                || names.iter().any(|name| self.mounted.hosts.contains(*name))
                || prefix.is_some_and(is_in_range))
    }

    /// Returns whether its name, its settings or its mounted files speak of forming a cluster.
    fn has_join_words(&self) -> bool {
        let texts = [&self.name, &self.settings_text(), &self.mounted.text];
        texts.iter().any(|text| has_name(text, JOIN_WORDS))
    }

    /// Returns whether something shows that two similar services are nodes of one cluster. Less is
    /// needed if their names are alike.
    fn belongs_with(&self, other: &ImportedService, all: &[ImportedService]) -> bool {
        let stems = [stem(&self.name), stem(&other.name)];
        let are_namesakes = stems[0] == stems[1] || stems.iter().any(Vec::is_empty);
        let links = |third: &ImportedService| {
            let is_coordinator = third.is_a(ProductKind::Coordinator);
            let is_job = third.table.once || third.looks_like_a_job();
            let is_shared = self.uses(third) && other.uses(third) && !is_job;
            let uses_both = third.uses(self) && third.uses(other);
            let joins = is_job && third.has_join_words();
            let is_proxy = third.is_a(ProductKind::Proxy);
            let sets_up = is_job && !has_name(&third.name, "migrat");
            (is_shared && (is_coordinator || are_namesakes))
                || (uses_both
                    && (is_coordinator || joins || (are_namesakes && (is_proxy || sets_up))))
        };
        let is_clustered = |it: &ImportedService| {
            it.option("cluster-enabled") == Some("yes") || it.option("replSet").is_some()
        };
        self.origin == other.origin
            || self.mentions(other)
            || (are_namesakes && (self.uses(other) || (is_clustered(self) && is_clustered(other))))
            || all.iter().any(links)
    }

    pub(super) fn uses(&self, other: &ImportedService) -> bool {
        self.table.depends_on.contains_key(&other.name) || self.mentions(other)
    }

    pub(super) fn has_same_image(&self, other: &ImportedService) -> bool {
        let name =
            |it: &ImportedService| it.repository().replace(|it: char| it.is_ascii_digit(), "");
        name(self) == name(other) || (self.build.is_some() && self.build == other.build)
    }

    fn may_be_same_product(&self, other: &ImportedService) -> bool {
        self.product().zip(other.product()).is_none_or(|(one, other)| one == other)
    }

    pub(super) fn is_dashboard(&self) -> bool {
        // A console without a port is a command-line tool, which may set up the store.
        let is_own_front_end =
            self.build.is_some() && has_name(&self.name, "ui gui dashboard console");
        !is_own_front_end
            && [&self.name, self.chosen_repository()].iter().any(|name| {
                has_name(name, DASHBOARD_NAMES)
                    || (has_name(name, "console") && !self.ports.is_empty())
            })
    }

    pub(super) fn is_named_like_a_client(&self) -> bool {
        let words = without_index(&self.name);
        has_name(&self.name, "workload")
            || words.last().is_some_and(|it| is_among(it, CLIENT_WORDS))
    }

    fn looks_like_a_job(&self) -> bool {
        let (words, text) = (without_index(&self.name), self.settings_text());
        let is_job_word = |word: &String| is_among(word, JOB_WORDS) || word.starts_with("creat");
        words.iter().any(is_job_word)
            && words.last().is_none_or(|last| !is_among(last, "worker consumer"))
            && self.ports.is_empty()
            && self.table.health.is_none()
            && self.table.restart != Some(RestartPolicy::Always)
            && !["sleep infinity", "tail -f"].iter().any(|endless| text.contains(endless))
    }
}

/// Leaves out dashboards and monitoring, unless the store's settings name them, or they are the
/// front end of an application.
pub(super) fn omit_dashboards(services: &mut [ImportedService]) {
    let all = services.to_vec();
    let others = || all.iter().filter(|it| !it.is_dashboard());
    for service in services.iter_mut().filter(|it| it.is_dashboard() && others().count() > 0) {
        let is_back_end = |it: &ImportedService| {
            !it.is_store() && others().any(|store| store.is_store() && it.uses(store))
        };
        let is_front_end = has_name(&service.name, "ui")
            && others().filter(|it| service.uses(it)).map(is_back_end).min() == Some(true);
        if !is_front_end && !others().any(|other| other.mentions(service)) {
            service.is_omitted = true;
            service.comments.push("Omitted: its name suggests a dashboard or monitoring.".into());
        }
    }
}

/// Returns why `service` is not a node, and whether it runs once. `is_alone` says that no other
/// service resembles it.
fn why_auxiliary(
    service: &ImportedService,
    is_alone: bool,
    all: &[&ImportedService],
) -> Option<(&'static str, bool)> {
    let is_used = all.iter().any(|other| other.uses(service));
    let is_awaited = |it: &&ImportedService| {
        it.table.depends_on.get(&service.name) == Some(&StartCondition::Healthy)
    };
    let is_leaf = is_alone && !is_used && service.ports.is_empty();
    let is_used_by_server = all.iter().any(|it| it.uses(service) && !it.is_named_like_a_client());
    let is_client = service.is_named_like_a_client()
        && (service.holds_tests() || (!is_used_by_server && service.published.is_empty()));
    // A worker may have assertions too, but the workload has an image of its own.
    let runs_sdk = || {
        !has_application_word(&service.name)
            && all.iter().all(|it| it.name == service.name || !it.has_same_image(service))
            && service.sdk_use(&mut Default::default()) > SdkUse::None
    };
    // If all services come from one image, they all hold its test commands.
    let is_only_holder = || all.iter().all(|it| it.origin == service.origin || !it.holds_tests());
    let is_proxy = service.is_a(ProductKind::Proxy);
    let ends_with = |programs| service.last_program().is_some_and(|it| is_among(it, programs));
    let reasons = [
        (service.table.once, "another service waits until it has completed", true),
        (
            is_alone && service.looks_like_a_job() && !all.iter().any(is_awaited),
            "its name suggests a set-up job",
            true,
        ),
        (is_leaf && ends_with(CLI_PROGRAMS), "its command ends with a command-line client", true),
        (service.is_exempt_from_faults, "a label exempts it from faults", false),
        (is_client, "its name suggests the workload", false),
        (
            service.holds_tests() && !is_proxy && (is_leaf || (!is_used && is_only_holder())),
            "it holds test commands",
            false,
        ),
        (
            is_leaf && !service.is_store() && runs_sdk(),
            "it has no ports, and uses an Antithesis SDK",
            false,
        ),
    ];
    reasons.into_iter().find(|reason| reason.0).map(|(_, why, is_once)| (why, is_once))
}

/// Groups the services that have the same image, and the same name but for an index.
fn group_by_name(services: &[ImportedService]) -> Vec<Vec<usize>> {
    let mut groups: Vec<Vec<usize>> = Vec::new();
    for (index, service) in services.iter().enumerate().filter(|(_, it)| !it.is_omitted) {
        let is_similar = |other: &ImportedService| {
            stem(&other.name) == stem(&service.name)
                && other.has_same_image(service)
                && other.table.once == service.table.once
                && other.may_be_same_product(service)
        };
        match groups.iter_mut().find(|group| is_similar(&services[group[0]])) {
            Some(group) => group.push(index),
            None => groups.push(vec![index]),
        }
    }
    groups
}

/// Returns the nodes of each role, given those with similar names. Services with other names may
/// join them if they run the same program, as `alice` and `bob` do, or `redis` and `replica`.
fn find_roles(groups: &[Vec<usize>], services: &[ImportedService]) -> Vec<Vec<usize>> {
    let group_of = |index: usize| groups.iter().find(|group| group.contains(&index));
    let are_alike = |first: usize, second: usize| {
        let (one, other) = (&services[first], &services[second]);
        let has_single =
            [first, second].iter().any(|it| group_of(*it).is_some_and(|it| it.len() == 1));
        let has_same_variables = has_single && one.table.env.keys().eq(other.table.env.keys());
        group_of(first) == group_of(second)
            || (one.has_same_image(other)
                && one.program() == other.program()
                && one.may_be_same_product(other)
                && (has_same_variables
                    || stem(&one.name).is_empty()
                    || stem(&other.name).is_empty()))
    };
    let mut roles: Vec<Vec<usize>> = Vec::new();
    for index in groups.concat() {
        let is_peer = |peer: &usize| {
            let (one, other) = (&services[index], &services[*peer]);
            are_alike(index, *peer)
                && (one.belongs_with(other, services) || other.belongs_with(one, services))
        };
        let (joined, others): (Vec<_>, _) =
            roles.into_iter().partition(|it| it.iter().any(is_peer));
        roles = others;
        roles.push([joined.concat(), vec![index]].concat());
    }
    roles.iter_mut().for_each(|role| role.sort_unstable());
    roles.sort();
    roles
}

/// Returns a name for the role of `members` that is not among the `taken` ones.
fn role_name(members: &[&ImportedService], taken: &mut BTreeSet<String>) -> String {
    let shared = |part: fn(&str) -> Vec<String>| {
        Some(part(&members[0].name)).filter(|own| members.iter().all(|it| part(&it.name) == *own))
    };
    let image = name_parts(members[0].repository().rsplit('/').next().unwrap_or_default());
    let choices = [shared(name_parts), shared(without_index), shared(stem), Some(image)];
    let is_usable =
        |parts: &Vec<String>| parts.first().is_some_and(|it| it.starts_with(char::is_alphabetic));
    let mut name = String::new();
    for part in choices.into_iter().flatten().find(is_usable).unwrap_or_else(|| vec!["node".into()])
    {
        let is_word = !name.is_empty() && part.starts_with(char::is_alphabetic);
        name.extend([if is_word { "-" } else { "" }, &part]);
    }
    if members.len() == 1 && members[0].name.replace('-', "") == name.replace('-', "") {
        name.clone_from(&members[0].name);
    }
    name.truncate(36);
    let numbered = (2..).map(|number| format!("{name}-{number}"));
    let free = std::iter::once(name.clone()).chain(numbered).find(|it| taken.insert(it.clone()));
    free.unwrap_or_default()
}

/// Sets `role` or `once` in each service, and returns the roles.
pub(super) fn assign_roles(services: &mut [ImportedService]) -> Vec<GuessedRole> {
    let mut groups = group_by_name(services);
    let all: Vec<&ImportedService> = services.iter().filter(|it| !it.is_omitted).collect();
    let members =
        groups.iter().flat_map(|group| group.iter().map(|index| (*index, group.len() == 1)));
    let mut auxiliary: Vec<_> = members
        .filter_map(|(index, is_alone)| {
            Some((index, why_auxiliary(&services[index], is_alone, &all)?))
        })
        .collect();
    // A cluster needs a node.
    if auxiliary.len() == all.len() {
        auxiliary.retain(|(index, _)| services[*index].table.once);
    }
    for (index, (why, is_once)) in auxiliary {
        groups.iter_mut().for_each(|group| group.retain(|member| *member != index));
        services[index].table.once = is_once;
        let what = if is_once { "Runs once" } else { "No role, so no fault targets it" };
        services[index].comments.push(format!("{what}: {why}."));
    }
    let mut taken = BTreeSet::new();
    let mut roles = Vec::new();
    for members in find_roles(&groups, services) {
        let own: Vec<&ImportedService> = members.iter().map(|index| &services[*index]).collect();
        let name = role_name(&own, &mut taken);
        let names = own.iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(", ");
        let comment = match own.len() {
            1 => format!(
                "Nothing shows that {names} forms a cluster with others. If it does, give them all \
                 one role."
            ),
            _ => format!(
                "One role for {names}: they are alike, and name each other or share another service."
            ),
        };
        members.iter().for_each(|index| services[*index].table.role = Some(name.clone()));
        roles.push(GuessedRole { name, members, comments: vec![comment], ..Default::default() });
    }
    roles
}
