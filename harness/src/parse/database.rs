//! Names of databases that people type where Squall has a system of its own.

/// Databases for which `squall init` writes a cluster file, by its word for them.
const DESCRIBED: [(&str, &[&str]); 8] = [
    ("postgres", &["postgres", "postgresql", "pg"]),
    ("redis", &["redis", "valkey", "keydb"]),
    ("sentinel", &["sentinel", "redis-sentinel"]),
    ("galera", &["galera", "mariadb", "mysql"]),
    ("zookeeper", &["zookeeper", "zk"]),
    ("nats", &["nats", "jetstream"]),
    ("mongodb", &["mongodb", "mongo", "mongod"]),
    ("rabbitmq", &["rabbitmq", "rabbit"]),
];

/// Stores whose N, R and W mean what those of `quorum` do.
const QUORUMS: [&str; 7] =
    ["cassandra", "scylla", "scylladb", "riak", "dynamo", "dynamodb", "voldemort"];

/// What to do about a name that is not a system of Squall's.
pub(crate) fn hint(name: &str) -> String {
    let name = name.to_ascii_lowercase();
    let described = DESCRIBED.iter().find(|(_, names)| names.contains(&name.as_str()));
    if let Some((kind, _)) = described {
        return format!("`squall init {kind}` writes a cluster file for it; run that file");
    }
    let any = "a cluster file tests any other store: `squall init` writes one";
    if QUORUMS.contains(&name.as_str()) {
        return format!("`quorum` has the settings N, R and W of such stores; {any}");
    }
    any.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_is_named_with_the_next_command() {
        assert!(hint("PostgreSQL").starts_with("`squall init postgres`"));
        assert!(hint("cassandra").starts_with("`quorum` has the settings"));
        assert!(hint("foundationdb").contains("`squall init` writes one"));
    }
}
