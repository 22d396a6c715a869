//! Tests that a live run spares the other users of real servers.

use std::fs;

use crate::common::servers::{PASSWORD, ServerKind, TestServer, USER};
use crate::common::{Squall, exit_code, wait_for_output};
use crate::protocols::{assert_refused, run_url};

#[test]
#[ignore = "needs PostgreSQL"]
fn no_row_of_a_run_reaches_a_publication_unless_that_is_allowed() {
    let Some(server) = TestServer::start(ServerKind::Postgres) else { return };
    let (squall, url) = (Squall::new(), server.url());
    server.ask("create publication everything for all tables");
    server.ask("select pg_create_logical_replication_slot('slot', 'pgoutput')");
    let n_published = || {
        server.ask(
            "select count(*) from pg_logical_slot_get_binary_changes('slot', null, null, \
             'proto_version', '1', 'publication_names', 'everything') where get_byte(data, 0) = 73",
        )
    };
    for options in [&[][..], &["--workload", "sql", "--sql", "fresh_keys=on"]] {
        let run = run_url(&squall, &url, options);
        assert!(exit_code(&run) == 0 && run.stdout.contains("unlogged tables"), "{}", run.text());
    }
    let logged = format!("{url}?replica_reads=on");
    assert_refused(&squall, &logged, ("publication `everything`", "--allow replication"));
    assert_eq!((n_published(), server.contents()), ("0".into(), String::new()));

    let run = run_url(&squall, &logged, &["--allow", "replication"]);
    assert!(exit_code(&run) == 0 && n_published() != "0", "{}", run.text());
    let replay = squall.run(&["replay", "latest", "--live", "--server", &url]);
    assert!(replay.text().contains("--allow replication"), "{}", replay.text());
}

#[test]
#[ignore = "nightly: needs PostgreSQL"]
fn unlogged_tables_that_the_server_empties_are_no_violation() {
    let Some(server) = TestServer::start(ServerKind::Postgres) else { return };
    let (squall, url) = (Squall::new(), server.url());
    server.ask("create publication everything for all tables");
    let run = squall.spawn(&["run", &url, "--live", "--time", "8s", "--workload", "set"]);
    let inserts = "select coalesce(max(n_tup_ins), 0) > 100 from pg_stat_user_tables";
    squall.wait_for("the load", || server.ask(inserts) == "t");
    server.ask(&format!("truncate {}", server.contents().replace('\n', ", ")));
    let run = wait_for_output(run);
    assert!(exit_code(&run) == 2 && run.stdout.contains("emptied the unlogged"), "{}", run.text());
}

#[test]
#[ignore = "nightly: needs PostgreSQL"]
fn a_cancelled_wait_for_a_standby_is_unknown_although_the_role_hides_warnings() {
    let Some(server) = TestServer::start(ServerKind::Postgres) else { return };
    let (squall, url) = (Squall::new(), server.url());
    server.ask(&format!("alter role {USER} set client_min_messages = error"));
    let args = ["run", &url, "--live", "--time=8s", "--workload=set", "--operation-timeout=20s"];
    let run = squall.spawn(&args);
    let history = || fs::read_to_string(squall.dir().join("results/latest/history.jsonl"));
    squall.wait_for("the load", || history().is_ok_and(|it| it.contains("invoke")));
    let name_standby = |name: &str| {
        server.ask(&format!("alter system set synchronous_standby_names = '{name}'"));
        server.ask("select pg_reload_conf()");
    };
    name_standby("absent");
    let cancel = "select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'";
    squall.wait_for("a wait for the standby", || !server.ask(cancel).is_empty());
    name_standby("");
    wait_for_output(run);
    assert!(history().unwrap().contains("warning: canceling wait"));
}

#[test]
#[ignore = "needs Redis"]
fn a_full_cache_is_refused_and_its_evictions_are_no_violation() {
    let Some(server) = TestServer::start(ServerKind::Redis) else { return };
    let (squall, url) = (Squall::new(), server.url());
    server.ask("setrange theirs 100000 x");
    server.ask("config set maxmemory 3mb");
    assert_refused(&squall, &url, ("refuse the writes of others", "--allow eviction"));
    server.ask("config set maxmemory-policy allkeys-random");
    assert_refused(&squall, &url, ("`allkeys-random` could evict", "--allow eviction"));
    server.ask(&format!("acl setuser blind on >{PASSWORD} ~* +@all -info"));
    assert_refused(&squall, &url.replace(USER, "blind"), ("refuses `INFO`", "--allow eviction"));
    assert_eq!(server.contents(), "theirs");

    server.ask("config set maxmemory 100mb");
    let run = squall.spawn(&["run", &url, "--live", "--time", "8s", "--operation-timeout", "5s"]);
    squall.wait_for("the load", || server.contents().lines().count() > 60);
    server.ask("config set maxmemory 1");
    squall.wait_for("the eviction", || server.contents().is_empty());
    server.ask("config set maxmemory 0");
    let run = wait_for_output(run);
    assert!(exit_code(&run) == 2 && run.stdout.contains("eviction removed"), "{}", run.text());
    assert_eq!(exit_code(&squall.run(&["check", "results/latest/history.jsonl"])), 2);
}

#[test]
#[ignore = "nightly: needs Redis, PostgreSQL and MariaDB"]
fn a_run_that_would_take_the_last_connections_is_refused_without_taking_them() {
    for (kind, limit, refusals) in [
        (ServerKind::Redis, "config set maxclients 46", ("info stats", "rejected_connections:0")),
        (
            ServerKind::Mariadb,
            "set global max_connections = 38",
            ("show status like 'Connection_errors_max%'", "\t0"),
        ),
        (ServerKind::Postgres, "alter database test connection limit 38", ("select 0", "0")),
    ] {
        let Some(server) = TestServer::start(kind) else { return };
        let (squall, url) = (Squall::new(), server.url());
        server.ask(limit);
        assert_refused(&squall, &url, ("must stay free for others", "--allow connections"));
        assert!(server.ask(refusals.0).contains(refusals.1) && server.contents().is_empty());
        for options in [&["--workload", "register", "--clients", "3"][..], &["--allow=connections"]]
        {
            let run = run_url(&squall, &url, options);
            assert_eq!(exit_code(&run), 0, "{}", run.text());
        }
    }
}

#[test]
#[ignore = "nightly: needs MariaDB"]
fn mariadb_settings_neither_change_outcomes_nor_let_a_replica_diverge() {
    let Some(server) = TestServer::start(ServerKind::Mariadb) else { return };
    let (squall, url) = (Squall::new(), server.url());
    server.ask("set global completion_type = 'CHAIN', global sql_select_limit = 2");
    let run = run_url(&squall, &url, &["--workload", "set"]);
    assert!(exit_code(&run) == 0 && run.stdout.contains(" 0 unknown"), "{}", run.text());
    server.ask("set global sql_mode = '', global enforce_storage_engine = Aria");
    assert_refused(&squall, &url, ("creates Aria tables", "InnoDB"));

    let n_created = || server.ask("show global status like 'Com_create_table'");
    let (before, host) = (n_created(), server.address.ip());
    server.ask(&format!("change master to master_host = '{host}', master_port = 1; start slave"));
    assert_refused(&squall, &format!("{url}?promises=ser"), ("replica", "--allow replication"));
    assert_eq!(n_created(), before);
}
