//! Proposes the workload: test commands, a service's own process, or a built-in client. Also guesses
//! the ports, and which role serves clients.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::images::SdkUse;
use super::model::literal;
use super::products::{ProductKind, has_name};
use super::roles::GuessedRole;
use super::translate::ImportedService;
use crate::server_url::WireProtocol;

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

    pub(super) fn is_missing(&self) -> bool {
        self.client.is_none() && !self.has_drivers()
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

/// Proposes the workload, completes the roles, and moves the store's role to the front, where
/// `--program` replaces its image.
pub(super) fn propose_workload(
    roles: &mut [GuessedRole],
    services: &mut [ImportedService],
) -> ProposedWorkload {
    let mut workload = find_drivers(services);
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
            Some(ProductKind::Store(_)) if !is_backing(role) => 0,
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
    let proxy = roles.iter().position(|role| kind(role) == Some(ProductKind::Proxy));
    let is_patroni = [&first(store).name, first(store).repository()]
        .iter()
        .any(|it| has_name(it, "patroni spilo"));
    for (index, role) in roles.iter_mut().enumerate() {
        role.serves_clients = index == proxy.unwrap_or(0);
        if role.serves_clients {
            let why = if proxy.is_some() { "a proxy" } else { "the store" };
            role.comments.push(format!("Clients use this role, because it looks like {why}."));
        }
        guess_ports(role, services, store_port.filter(|_| role.serves_clients));
        if index == 0 && is_patroni && store_port.is_some() {
            role.leader = Some("http://$IP:8008/primary");
            role.comments.push("`leader` asks Patroni's API on its default port.".into());
        }
    }
    workload
}
