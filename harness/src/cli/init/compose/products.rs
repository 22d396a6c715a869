//! Recognizes well-known servers by the names of a service, its program and its image.

use super::translate::ImportedService;
use crate::support::server_url::WireProtocol::{self, Mysql, Postgres, Redis, S3};

/// The purpose of a server in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProductKind {
    /// A store for which Squall has a built-in client.
    Store(WireProtocol),
    /// It forwards the clients' requests.
    Proxy,
    /// It often only coordinates another store.
    Coordinator,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct KnownProduct {
    /// Parts of its names, separated by spaces.
    names: &'static str,
    pub(super) kind: ProductKind,
    /// The default port, or 0 if it has none.
    pub(super) port: u16,
}

const fn product(names: &'static str, kind: ProductKind, port: u16) -> KnownProduct {
    KnownProduct { names, kind, port }
}

/// The first entry that matches a name wins, as in `redis-sentinel`.
const PRODUCTS: [KnownProduct; 14] = [
    product("pgbouncer", ProductKind::Proxy, 6432),
    product("proxysql", ProductKind::Proxy, 6033),
    product(
        "proxy pgpool nginx envoy traefik caddy maxscale balancer lb gateway router",
        ProductKind::Proxy,
        0,
    ),
    product("sentinel", ProductKind::Coordinator, 26379),
    product("etcd", ProductKind::Coordinator, 2379),
    product("zookeeper", ProductKind::Coordinator, 2181),
    product("consul", ProductKind::Coordinator, 8500),
    product("cockroach", ProductKind::Store(Postgres), 26257),
    product("postgres patroni citus spilo timescale", ProductKind::Store(Postgres), 5432),
    product("tidb", ProductKind::Store(Mysql), 4000),
    product("mysql mariadb galera xtradb", ProductKind::Store(Mysql), 3306),
    product("redis valkey keydb dragonfly", ProductKind::Store(Redis), 6379),
    product("minio", ProductKind::Store(S3), 9000),
    product("s3", ProductKind::Store(S3), 8333),
];

/// Stores and brokers for which Squall has no built-in client.
const OTHER_STORES: &str = "mongo cassandra scylla elasticsearch opensearch solr meilisearch \
    clickhouse couchdb couchbase neo4j influxdb mssql sqlserver memcached kafka redpanda rabbitmq \
    nats activemq pulsar mosquitto pgvector postgis";

/// A name with one of these words is that of a store's user, as in `kafka-consumer`.
const APPLICATION_WORDS: [&str; 12] = [
    "api",
    "app",
    "backend",
    "connect",
    "consumer",
    "frontend",
    "postgrest",
    "producer",
    "publisher",
    "rest",
    "web",
    "worker",
];

const HTTP_PROXIES: &str = "nginx traefik caddy";
pub(super) const HTTP_PORTS: [u16; 5] = [80, 8080, 8000, 443, 8443];
pub(super) const HTTPS_PORTS: [u16; 2] = [443, 8443];

/// Ports that many unrelated servers use.
const AMBIGUOUS_PORTS: [u16; 3] = [0, 4000, 9000];

/// Words of a command that say nothing about its program.
const SHELL_WORDS: [&str; 7] = ["sh", "bash", "-c", "-ec", "-ce", "exec", "env"];

/// Returns whether `text` has one of the `names`. A short name must be a whole word.
pub(super) fn has_name(text: &str, names: &str) -> bool {
    let text = text.to_lowercase();
    let mut words = text.split(|it: char| !it.is_ascii_alphanumeric());
    names.split(' ').any(|name| name.len() > 3 && text.contains(name))
        || words.any(|word| names.split(' ').any(|name| name == word))
}

pub(super) fn has_application_word(name: &str) -> bool {
    let mut words = name.split(|it: char| !it.is_ascii_alphabetic());
    words.any(|word| APPLICATION_WORDS.contains(&&*word.to_lowercase()))
}

impl ImportedService {
    /// Returns the words of the entry point and the command, also those inside a script.
    pub(super) fn command_words(&self) -> Vec<&str> {
        let parts = self.table.entrypoint.iter().chain(&self.table.command).flatten();
        parts.flat_map(|part| part.split_whitespace()).collect()
    }

    /// Returns the value of a command-line option, as in `--port 1` or `-port=1`.
    pub(super) fn option(&self, name: &str) -> Option<&str> {
        let words = self.command_words();
        words.iter().enumerate().find_map(|(index, word)| {
            let rest = word.strip_prefix('-')?.trim_start_matches('-').strip_prefix(name)?;
            if rest.is_empty() { words.get(index + 1).copied() } else { rest.strip_prefix('=') }
        })
    }

    /// Returns the program and its subcommand, without directories.
    pub(super) fn program(&self) -> String {
        let words = self.command_words().into_iter().filter_map(|word| word.rsplit('/').next());
        let words = words.skip_while(|word| SHELL_WORDS.contains(word));
        let words: Vec<&str> = words.take_while(|word| !word.starts_with('-')).take(2).collect();
        words.join(" ")
    }

    /// Returns the last program of the command, or of the script in it.
    pub(super) fn last_program(&self) -> Option<&str> {
        let parts =
            Vec::from_iter(self.table.entrypoint.iter().chain(&self.table.command).flatten());
        let has_script =
            self.command_words().iter().any(|word| ["-c", "-ec", "-ce"].contains(word));
        let line = if has_script { parts.last()? } else { parts.first()? };
        let last = line.split([';', '&', '|', '\n']).rfind(|part| !part.trim().is_empty())?;
        last.split_whitespace().find(|word| *word != "exec")?.rsplit('/').next()
    }

    /// Returns the name of the image without its tag.
    pub(super) fn repository(&self) -> &str {
        let image = self.table.image.as_deref().unwrap_or_default();
        let start = image.rfind('/').unwrap_or(0);
        &image[..image[start..].find([':', '@']).map_or(image.len(), |end| start + end)]
    }

    /// Returns the command and the values of the environment.
    pub(super) fn settings_text(&self) -> String {
        let texts = self.table.env.values().chain(self.table.config.values()).map(String::as_str);
        self.command_words().into_iter().chain(texts).collect::<Vec<_>>().join(" ")
    }

    /// Returns the name of the image, unless Compose has made it from the name of the project.
    pub(super) fn chosen_repository(&self) -> &str {
        let is_made = self.repository().ends_with(&format!("-{}", self.origin.to_lowercase()));
        if is_made && self.build.is_some() { "" } else { self.repository() }
    }

    /// Returns the names that may tell which server this is. Several programs may come from one
    /// image, so its name comes last.
    fn server_names(&self) -> Vec<String> {
        let is_sentinel = self.command_words().contains(&"--sentinel");
        let image = self.chosen_repository().rsplit('/').next().unwrap_or_default();
        let names = [if is_sentinel { "sentinel" } else { &self.name }, &self.program(), image];
        names.into_iter().filter(|name| !has_application_word(name)).map(str::to_owned).collect()
    }

    fn is_named(&self, names: &str) -> bool {
        self.server_names().iter().any(|name| has_name(name, names))
    }

    pub(super) fn is_a(&self, kind: ProductKind) -> bool {
        self.product().is_some_and(|product| product.kind == kind)
    }

    /// Returns whether this is a well-known database, broker or coordinator.
    pub(super) fn is_store(&self) -> bool {
        let is_known = self.product().map(|it| it.kind != ProductKind::Proxy);
        let is_generic = has_name(&self.name, "db database cache broker");
        is_known.unwrap_or_else(|| {
            self.is_named(OTHER_STORES) || (is_generic && !has_application_word(&self.name))
        })
    }

    pub(super) fn is_cache(&self) -> bool {
        let evicts = self.option("maxmemory-policy").is_some_and(|it| it != "noeviction");
        self.is_store() && (evicts || has_name(&self.name, "cache") || self.is_named("memcached"))
    }

    /// Returns whether this proxy forwards HTTP, and not the `protocol` of a store at `port`.
    pub(super) fn is_http_proxy(&self, protocol: WireProtocol, port: u16) -> bool {
        let has_signs =
            self.is_named(HTTP_PROXIES) || self.ports.iter().any(|it| HTTP_PORTS.contains(it));
        protocol == S3 || (has_signs && !self.ports.contains(&port))
    }

    pub(super) fn product(&self) -> Option<&'static KnownProduct> {
        let names = self.server_names();
        let by_name =
            names.iter().find_map(|name| PRODUCTS.iter().find(|it| has_name(name, it.names)));
        let is_listed = |port| self.ports.contains(port) && !AMBIGUOUS_PORTS.contains(port);
        let by_port = PRODUCTS.iter().find(|product| is_listed(&product.port));
        by_name.or(by_port.filter(|_| !has_application_word(&self.name)))
    }

    /// Returns the port of a local URL in the health check.
    pub(super) fn health_port(&self) -> Option<u16> {
        let check = self.table.health.as_ref()?.to_words().join(" ");
        let (_, rest) = check.split_once("localhost:").or(check.split_once("127.0.0.1:"))?;
        rest.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()
    }

    /// Returns the port on which the service most likely listens, and the reason. `preferred` is
    /// the default port of the store behind a proxy.
    pub(super) fn guess_port(&self, preferred: Option<u16>) -> Option<(u16, &'static str)> {
        let stated = self.option("port").and_then(|port| port.parse().ok());
        let usual = self.product().map(|product| product.port).filter(|port| *port > 0);
        let listed = usual.into_iter().chain(preferred).find(|port| self.ports.contains(port));
        let exposed = self.image.as_ref().map(|it| &it.ports[..]).filter(|ports| ports.len() == 1);
        // A worker often has the image of a server.
        let exposed = exposed.filter(|_| self.table.store || self.command_words().is_empty());
        let guesses = [
            (stated, "its command has it"),
            (listed.or(self.ports.first().copied()), "the Compose file lists it"),
            (self.health_port().filter(|it| Some(*it) == preferred), "its health check has it"),
            (usual.or(preferred), "it is the default of this server"),
            (exposed.map(|ports| ports[0]), "the image exposes it"),
        ];
        guesses.into_iter().find_map(|(port, why)| Some((port?, why)))
    }
}
