//! Proposes the workload: test commands, a service's own process, or a built-in client. Also guesses
//! the ports, and which role serves clients.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::application::ImportedApplication;
use super::images::SdkUse;
use super::model::literal;
use super::products::{ProductKind, has_application_word, has_name};
use super::roles::GuessedRole;
use super::translate::ImportedService;
use crate::support::command_line::SquallCommand;
use crate::support::server_url::WireProtocol;

/// For each field of `[connection]`, the variables from which common images take it.
const LOGIN_VARIABLES: [(WireProtocol, &str, &str); 7] = [
    (
        WireProtocol::Postgres,
        "user",
        "POSTGRES_USER PATRONI_SUPERUSER_USERNAME POSTGRESQL_USERNAME",
    ),
    (
        WireProtocol::Postgres,
        "password",
        "POSTGRES_PASSWORD PATRONI_SUPERUSER_PASSWORD POSTGRESQL_PASSWORD PGPASSWORD_SUPERUSER",
    ),
    (WireProtocol::Postgres, "database", "POSTGRES_DB POSTGRESQL_DATABASE"),
    (WireProtocol::Mysql, "password", "MYSQL_ROOT_PASSWORD MARIADB_ROOT_PASSWORD"),
    (WireProtocol::Redis, "password", "REDIS_PASSWORD VALKEY_PASSWORD"),
    (WireProtocol::S3, "access_key", "MINIO_ROOT_USER MINIO_ACCESS_KEY"),
    (WireProtocol::S3, "secret_key", "MINIO_ROOT_PASSWORD MINIO_SECRET_KEY"),
];

/// The logins that servers have by default, by their port.
const DEFAULT_LOGINS: [(u16, &str, &str); 4] = [
    (26257, "user", "root"),
    (26257, "database", "defaultdb"),
    (9000, "access_key", "minioadmin"),
    (9000, "secret_key", "minioadmin"),
];

/// A built-in client that fits the store.
#[derive(Debug)]
pub(super) struct ProposedClient {
    pub(super) protocol: WireProtocol,
    /// The name of the role that speaks the protocol.
    pub(super) store: String,
    pub(super) login: BTreeMap<&'static str, String>,
    /// Whether the server seems to have a password that `login` lacks.
    pub(super) lacks_password: bool,
}

/// The client or the drivers that `init` proposes.
#[derive(Debug, Default)]
pub(super) struct ProposedWorkload {
    pub(super) client: Option<ProposedClient>,
    pub(super) application: Option<ImportedApplication>,
    /// The services that hold test commands.
    pub(super) test_holders: Vec<String>,
    /// The services whose own processes report assertions.
    pub(super) sdk_services: Vec<String>,
    /// The auxiliary services that may be either, as their images are missing.
    pub(super) candidates: Vec<String>,
    /// Why the set-up seems to send `setup_complete`, if it does.
    pub(super) setup_signal: Option<String>,
}

impl ProposedWorkload {
    pub(super) fn has_drivers(&self) -> bool {
        !self.test_holders.is_empty() || !self.sdk_services.is_empty()
    }

    /// Returns the service and the port for the skeleton of a driver, if the project needs one.
    pub(super) fn skeleton_target(&self) -> Option<&(String, u16)> {
        self.application.as_ref()?.entry.as_ref().filter(|_| !self.has_drivers())
    }

    pub(super) fn is_missing(&self) -> bool {
        self.client.is_none() && !self.has_drivers() && self.skeleton_target().is_none()
    }
}

fn find_drivers(services: &[ImportedService]) -> ProposedWorkload {
    let active = || services.iter().filter(|it| !it.is_omitted);
    let lasting = || active().filter(|it| !it.table.once);
    let auxiliary = || lasting().filter(|it| it.table.role.is_none());
    let name = |service: &ImportedService| service.name.clone();
    let mut searched = BTreeMap::new();
    let mut found = ProposedWorkload {
        test_holders: lasting().filter(|it| it.holds_tests()).map(name).collect(),
        candidates: auxiliary().filter(|it| it.image.is_none()).map(name).collect(),
        ..Default::default()
    };
    if found.test_holders.is_empty() {
        let with_sdk = auxiliary().filter(|it| it.sdk_use(&mut searched) > SdkUse::None);
        found.sdk_services = with_sdk.map(name).collect();
    }
    if found.has_drivers() {
        let sender =
            auxiliary().chain(active()).find(|it| it.sdk_use(&mut searched) == SdkUse::SetupSignal);
        let unseen = active().find(|it| it.image.is_none());
        found.setup_signal = sender
            .map(|it| format!("the files of {} seem to have code that sends it", it.name))
            .or(unseen.map(|it| format!("the missing image of {} may send it", it.name)));
    }
    found
}

/// Returns the fields of `[connection]` for `server`.
pub(super) fn login(
    protocol: WireProtocol,
    server: &ImportedService,
) -> BTreeMap<&'static str, String> {
    let port = server.product().map(|product| product.port);
    let defaults = DEFAULT_LOGINS.iter().filter(|it| Some(it.0) == port);
    let mut login =
        BTreeMap::from_iter(defaults.map(|(_, field, value)| (*field, (*value).to_owned())));
    for (_, field, names) in LOGIN_VARIABLES.iter().filter(|it| it.0 == protocol) {
        let value = names.split(' ').find_map(|name| server.table.env.get(name));
        login.extend(value.filter(|it| !it.is_empty()).map(|value| (*field, literal(value))));
    }
    let stated = server.option("requirepass").filter(|it| !it.contains("$$"));
    login.extend(stated.map(|it| ("password", it.trim_matches(['"', '\'']).to_owned())));
    login
}

/// Sets the port of `role`, and that of each of its services that has another.
fn guess_ports(role: &mut GuessedRole, services: &mut [ImportedService], preferred: Option<u16>) {
    let has_check = |it: &ImportedService| match &it.table.health {
        Some(command) => !command.to_words().is_empty(),
        None => it.image.as_ref().is_some_and(|image| image.has_health_check),
    };
    if !role.serves_clients && role.members.iter().all(|index| has_check(&services[*index])) {
        return role.comments.push("A node is ready when its health check passes.".into());
    }
    for index in &role.members {
        let Some((port, why)) = services[*index].guess_port(preferred) else { continue };
        if role.port.is_none() {
            role.comments
                .push(format!("A node is ready when `port` is open; {port}, because {why}."));
        }
        services[*index].table.port = Some(port).filter(|it| it != role.port.get_or_insert(port));
    }
    if role.port.is_none() {
        role.comments.push(
            "No port is known. Set `port`, so that Squall can tell when a node is ready.".into(),
        );
    }
}

/// Sets `store` in the nodes that are stores. Without an application, a server counts as one unless
/// it is a proxy, is named like an application, or is unused beside a well-known store.
fn mark_stores(services: &mut [ImportedService], has_application: bool) {
    let all = services.to_vec();
    for service in services.iter_mut().filter(|it| it.table.role.is_some()) {
        let is_alone = all.iter().filter(|it| it.table.role == service.table.role).count() == 1;
        let is_agent = service.ports.is_empty()
            && all.iter().all(|it| !it.uses(service))
            && all.iter().any(|it| it.is_store() && (is_alone || service.uses(it)));
        let is_other = is_agent || has_application_word(&service.name);
        let is_server = !has_application && !is_other && !service.is_a(ProductKind::Proxy);
        service.table.store = service.is_store() || is_server;
    }
}

/// Proposes the workload, completes the roles, and moves the role of the store or the application to
/// the front, where `--program` replaces its image.
pub(super) fn propose_workload(
    roles: &mut [GuessedRole],
    services: &mut [ImportedService],
) -> ProposedWorkload {
    let application = ImportedApplication::find(services);
    mark_stores(services, application.is_some());
    let own = application.as_ref().map(|it| it.own.clone());
    let entry = application.as_ref().and_then(|it| it.entry.clone());
    let mut workload = ProposedWorkload { application, ..find_drivers(services) };
    let first = |role: &GuessedRole| &services[role.members[0]];
    let kind = |role: &GuessedRole| first(role).product().map(|product| product.kind);
    let uses = |role: &GuessedRole, other: &GuessedRole| {
        role.name != other.name && other.members.iter().any(|it| first(role).uses(&services[*it]))
    };
    // A database that another role only keeps its data in is not the store under test.
    let is_backing = |role: &GuessedRole| {
        roles
            .iter()
            .any(|it| kind(it).is_none() && it.members.len() > role.members.len() && uses(it, role))
    };
    let ranks = roles.iter().map(|role| {
        let rank = match kind(role) {
            _ if own.as_ref().is_some_and(|own| own.contains(&first(role).name)) => -1,
            Some(ProductKind::Store(_)) if !is_backing(role) && !first(role).is_cache() => 0,
            None if !first(role).table.store => 2,
            Some(ProductKind::Proxy) => 3,
            Some(ProductKind::Coordinator)
                if role.members.len() > 1
                    && roles.iter().all(|it| it.members.len() == 1 || it.name == role.name) =>
            {
                1
            }
            None => 1,
            Some(_) => 2,
        };
        (role.name.clone(), (rank, Reverse((role.members.len(), !first(role).ports.is_empty()))))
    });
    let ranks: BTreeMap<_, _> = ranks.collect();
    roles.sort_by_key(|role| ranks[&role.name]);
    let Some(store) = roles.first() else { return workload };
    let mut store_port = None;
    if let (Some(ProductKind::Store(protocol)), 0) = (kind(store), ranks[&store.name].0) {
        let login = login(protocol, first(store));
        let settings = first(store).table.env.keys().cloned().chain([first(store).settings_text()]);
        let lacks_password = protocol != WireProtocol::S3
            && !login.contains_key("password")
            && settings.into_iter().any(|text| has_name(&text, "password requirepass"));
        let store_name = store.name.clone();
        workload.client =
            Some(ProposedClient { protocol, store: store_name, login, lacks_password });
        store_port = first(store).product().map(|product| product.port);
    }
    let client = workload.client.as_ref().map(|it| it.protocol).zip(store_port);
    let is_front = |role: &GuessedRole| match &entry {
        Some((name, _)) => role.members.iter().any(|it| services[*it].origin == *name),
        None => {
            kind(role) == Some(ProductKind::Proxy)
                && client.is_none_or(|(protocol, port)| !first(role).is_http_proxy(protocol, port))
        }
    };
    let front = roles.iter().position(is_front);
    let preferred = entry.as_ref().map(|it| it.1).or(store_port);
    for (index, role) in roles.iter_mut().enumerate() {
        role.serves_clients = index == front.unwrap_or(0);
        if role.serves_clients {
            let why = match front {
                _ if own.is_some() => "the front of the application",
                Some(_) => "a proxy",
                None => "the store",
            };
            role.comments.push(format!("Clients use this role, because it looks like {why}."));
        }
        guess_ports(role, services, preferred.filter(|_| role.serves_clients));
        let first = &services[role.members[0]];
        let is_patroni =
            [&first.name, first.chosen_repository()].iter().any(|it| has_name(it, "patroni spilo"));
        if is_patroni && first.is_a(ProductKind::Store(WireProtocol::Postgres)) {
            role.leader = Some("http://$IP:8008/primary");
            role.comments.push("`leader` asks Patroni's API on its default port.".into());
        }
        if first.is_cache() {
            role.comments.push("It looks like a cache, which may lose its data.".into());
        } else if first.is_store() {
            let name = &role.name;
            role.comments.push("If it syncs each write, test power failures too:".into());
            let run = SquallCommand::new("run").option("--faults", format!("power@{name}"));
            role.comments.push(run.arg("--flush-after-setup").to_string());
        }
    }
    workload
}
