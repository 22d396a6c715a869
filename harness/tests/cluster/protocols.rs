//! Runs the built-in clients against real servers: by URL on loopback, and from the templates.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::common::servers::{
    PASSWORD, REDIS_TLS_PORT, ServerKind, TestServer, USER, path_with_servers,
};
use crate::common::{
    CapturedOutput, Squall, check_installed, cluster_or_skip, exit_code, interrupt, wait_for_output,
};

const USAGE: i32 = 254;

/// A short run. The timeout is long so that a busy machine causes no unknown outcomes.
const SHORT: [&str; 5] = ["--live", "--time", "2s", "--operation-timeout", "5s"];

pub(crate) fn run_url(squall: &Squall, url: &str, options: &[&str]) -> CapturedOutput {
    squall.run(&[&["run", url], &SHORT[..], options].concat())
}

/// Returns the files below `dir` that contain the password. Archives are searched too.
fn files_with_password(dir: &Path) -> String {
    let search = format!("find . -type f -exec zgrep -al -e {PASSWORD} {{}} +");
    let found = Command::new("sh")
        .args(["-c", &search])
        .current_dir(dir)
        .output()
        .expect("the search runs");
    String::from_utf8(found.stdout).expect("the search runs")
}

/// Expects a run with `url` to end before it begins, with `cause` and `fix` in its message.
pub(crate) fn assert_refused(squall: &Squall, url: &str, (cause, fix): (&str, &str)) {
    let run = run_url(squall, url, &["--out", "refused"]);
    let is_explained = run.stderr.contains(cause) && run.stderr.contains(fix);
    assert!(exit_code(&run) == USAGE && is_explained, "{url}: {}", run.text());
    assert!(!squall.dir().join("refused").exists() && !run.text().contains(PASSWORD), "{url}");
}

/// Tests what all protocols have in common. `foreign` creates data that is not Squall's.
fn test_url(server: &TestServer, squall: &Squall, foreign: &str, n_workloads: &str) {
    server.ask(foreign);
    let (url, before) = (server.url(), server.contents());
    let refused = squall.run(&["run", &url]);
    assert!(exit_code(&refused) == USAGE && refused.stderr.contains("add `--live`"));
    assert_refused(squall, &url.replace(PASSWORD, "wrong"), ("", "give the right"));

    let run = run_url(squall, &url, &[]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    for expected in [n_workloads, "not tested: ", "using the "] {
        assert!(run.text().contains(expected), "{expected}: {}", run.text());
    }
    assert!(!run.text().contains(PASSWORD) && !run.text().contains("skipped"), "{}", run.text());
    assert_eq!(server.contents(), before);
    assert_eq!(exit_code(&squall.run(&["pack", "latest"])), 0);
    assert_eq!(files_with_password(squall.dir()), "");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn postgres_is_tested_by_its_url() {
    let Some(server) = TestServer::start(ServerKind::Postgres) else { return };
    let (squall, url) = (Squall::new(), server.url());
    test_url(&server, &squall, "create table squall_registers (k text)", "8 workloads");

    server.ask(&format!("create user cleartext password '{PASSWORD}'"));
    let cleartext = url.replace(USER, "cleartext");
    let ca = format!("sslmode=verify-full&sslrootcert={}/ca.pem", server.dir().display());
    assert_refused(
        &squall,
        &url.replace("/test", "/none"),
        ("does not exist", "create the database"),
    );
    let neon = format!("{url}?{ca}&channel_binding=require&connect_timeout=9");
    assert_eq!(exit_code(&run_url(&squall, &neon, &["--workload", "set"])), 0);
    assert_refused(&squall, &format!("{url}?sslmode=verify-ca"), ("does not verify", "`ca=FILE`"));
    assert_refused(&squall, &format!("{url}?sslmode=require"), ("does not verify", "`ca=FILE`"));
    assert_refused(&squall, &format!("{cleartext}?tls=unverified"), ("clear text", "`tls=verify`"));
    server.ask(&format!("create user few password '{PASSWORD}' connection limit 3"));
    server.ask("grant all on schema public to few");
    assert_refused(
        &squall,
        &url.replace(USER, "few"),
        ("limit of the role", "--allow connections"),
    );
    server.ask("revoke create on schema public from public");
    assert_refused(&squall, &format!("{cleartext}?{ca}"), ("permission denied", "grant this user"));
    assert_refused(
        &squall,
        &url.replace("postgres:", "redis:"),
        ("speaks postgres", "check the port"),
    );
    server.ask("alter database test set default_transaction_read_only = on");
    assert_refused(&squall, &url, ("read-only", "name the primary"));
}

#[test]
#[ignore = "needs MariaDB"]
fn mariadb_is_tested_by_its_url() {
    let Some(server) = TestServer::start(ServerKind::Mariadb) else { return };
    let (squall, url) = (Squall::new(), server.url());
    test_url(&server, &squall, "create table squall_registers (k text)", "8 workloads");

    let ca = format!("{url}?ca={}/ca.pem", server.dir().display());
    let compare = ["compare", &ca, "--live", "--time", "2s", "--repetitions", "1"];
    let compared = squall.run(&compare);
    for level in ["serializable", "repeatable-read", "read-committed"] {
        assert!(
            compared.stderr.contains(&format!("isolation={level}, none")),
            "{}",
            compared.text()
        );
    }
    assert!(!compared.stderr.contains("violation found"), "{}", compared.text());
    assert_eq!(files_with_password(squall.dir()), "");

    let before = server.contents();
    server.ask(&format!(
        "create user keeper identified by '{PASSWORD}'; grant create, select on test.* to keeper"
    ));
    assert_refused(
        &squall,
        &url.replace(USER, "keeper"),
        ("DROP command denied", "grant this user"),
    );
    assert_refused(
        &squall,
        &url.replace("/test", "/none"),
        ("Unknown database", "create the database"),
    );
    assert_refused(
        &squall,
        &url.replace("mysql:", "postgres:"),
        ("speaks mysql", "check the port"),
    );
    server.ask(&format!(
        "change master to master_host = '{}', master_port = 1; start slave",
        server.address.ip()
    ));
    assert_refused(&squall, &url, ("it is a replica", "name the guarantee"));
    server.ask("set global read_only = 1");
    assert_refused(&squall, &url, ("read-only replica", "name the primary"));
    assert_eq!(server.contents(), before);
}

#[test]
#[ignore = "nightly: needs MySQL"]
fn mysql_accepts_caching_sha2_password_with_and_without_tls() {
    let Some(server) = TestServer::start(ServerKind::Mysql) else { return };
    let (squall, url) = (Squall::new(), server.url());
    // Until a login has succeeded, the server asks for the password itself.
    assert_refused(&squall, &format!("{url}?tls=unverified"), ("clear text", "`tls=verify`"));
    for url in [url.clone(), format!("{url}?ca={}/ca.pem", server.dir().display())] {
        let run = run_url(&squall, &url, &[]);
        assert_eq!(exit_code(&run), 0, "{}", run.text());
    }
}

#[test]
#[ignore = "nightly: needs MySQL"]
fn a_writable_mysql_replica_is_refused_without_the_privilege_to_ask() {
    let Some(server) = TestServer::start(ServerKind::Mysql) else { return };
    server.ask(&format!(
        "create user plain identified by '{PASSWORD}'; grant all on test.* to plain"
    ));
    let (squall, url) = (Squall::new(), server.url().replace(USER, "plain"));
    let source = run_url(&squall, &url, &["--workload", "set"]);
    assert_eq!(exit_code(&source), 0, "{}", source.text());
    for channel in ["", "second"] {
        server.ask(&format!(
            "change replication source to source_host = '{}', source_port = 1, source_user = 'r' \
             for channel '{channel}'; start replica",
            server.address.ip()
        ));
        let url = format!("{url}?promises=ser");
        assert_refused(&squall, &url, ("is a replica", "--allow replication"));
    }
}

#[test]
#[ignore = "needs Redis"]
fn redis_is_tested_by_its_url() {
    let Some(server) = TestServer::start(ServerKind::Redis) else { return };
    let (squall, url) = (Squall::new(), server.url());
    test_url(&server, &squall, "set squall-other 1", "10 workloads");

    let address = format!("{}:{REDIS_TLS_PORT}", server.address.ip());
    let tls = format!("rediss://{USER}:{PASSWORD}@{address}?ca={}/ca.pem", server.dir().display());
    let kept = run_url(&squall, &tls, &["--workload", "counter", "--keep-data"]);
    assert!(exit_code(&kept) == 0 && kept.stderr.contains("kept the keys"), "{}", kept.text());
    assert!(server.contents().lines().count() > 1);

    server.ask("flushall");
    let run = squall.spawn(&["run", &url, "--live", "--time", "10m"]);
    squall.wait_for("the load", || server.contents().lines().count() > 30);
    interrupt(&run);
    let interrupted = wait_for_output(run);
    assert_eq!(server.contents(), "", "{}", interrupted.text());

    server.ask(&format!("acl setuser plain on >{PASSWORD} ~* +@read +@write"));
    // This user may run neither `INFO` nor `SELECT`.
    assert_refused(&squall, &url.replace(USER, "plain"), ("refuses `INFO`", "--allow eviction"));
    let partial = run_url(&squall, &url.replace(USER, "plain"), &["--allow", "eviction"]);
    assert_eq!(exit_code(&partial), 0, "{}", partial.text());
    let notes = partial.stderr.lines().filter(|it| it.contains("skipped the workload"));
    let notes = String::from_iter(notes.filter(|it| it.contains(": NOPERM")));
    for expected in ["list-append", "queue", "register with `cas`"] {
        assert!(notes.contains(expected), "{}", partial.text());
    }

    server.ask(&format!("acl setuser blind on >{PASSWORD} ~* +@all -info"));
    server.ask("set squall-other 1");
    let other_database = format!("{}/4", url.replace(USER, "blind"));
    assert_refused(&squall, &other_database, ("refuses `INFO`", "--allow eviction"));
    server.ask("flushall");
    let empty = run_url(&squall, &other_database, &["--workload", "set"]);
    assert_eq!(exit_code(&empty), 0, "{}", empty.text());

    server.ask(&format!("acl setuser default on >{PASSWORD} ~* +@all"));
    for word in [PASSWORD, USER] {
        let lone = format!("redis://{word}@{}", server.address);
        let args = [&["run", &lone, "--workload", "set"], &SHORT[..]].concat();
        let environment = [("REDISCLI_AUTH", PASSWORD)];
        let run = wait_for_output(
            squall.spawn_with_env(&args, &environment[..usize::from(word == USER)]),
        );
        assert_eq!(exit_code(&run), 0, "{}", run.text());
    }
    assert_eq!(files_with_password(squall.dir()), "");

    server.ask(&format!("acl setuser reader on >{PASSWORD} ~* +@read +info"));
    assert_refused(&squall, &url.replace(USER, "reader"), ("NOPERM", "ACL SETUSER"));
    server.ask(&format!("acl setuser writer on >{PASSWORD} ~* +@all -scan"));
    assert_refused(&squall, &url.replace(USER, "writer"), ("scan", "ACL SETUSER"));
    assert_refused(&squall, &format!("{url}?wait=1"), ("too few copies", "lower the setting"));
    assert_refused(&squall, &format!("{url}/99"), ("out of range", "database number"));
    server.ask(&format!("replicaof {} 1", server.address.ip()));
    assert_refused(&squall, &url, ("read-only replica", "name the primary"));
}

#[test]
#[ignore = "needs MinIO"]
fn an_s3_store_is_tested_by_its_url() {
    let Some(server) = TestServer::start(ServerKind::Minio) else { return };
    let (squall, url) = (Squall::new(), server.url());
    test_url(&server, &squall, "mkdir squall-other", "keys are linearizable");
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).unwrap();
    assert!(history.contains(r#""kind":"mismatch""#) && !history.contains(USER));
    assert_refused(&squall, &url.replace("/test", "/none"), ("NoSuchBucket", "create the bucket"));
}

#[test]
#[ignore = "nightly: needs PostgreSQL"]
fn a_violation_keeps_its_tables_and_a_replay_gets_the_password_only_for_a_named_server() {
    let Some(server) = TestServer::start(ServerKind::Postgres) else { return };
    let squall = Squall::new();
    let file = format!(
        "protocol = 'postgres'\nnodes = ['{}']\nconnection = {{ user = '{USER}', password = \
         '{PASSWORD}', database = 'test' }}\nusual = {{ workload = 'list-append' }}",
        server.address
    );
    let path = server.dir().join("db.toml");
    fs::write(&path, file).unwrap();
    let too_strong = ["--set", "isolation=read-committed", "--promises", "ser"];
    let run = run_url(&squall, path.to_str().unwrap(), &too_strong);
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    assert_eq!(server.contents().lines().count(), 5);
    let named = format!("postgres://{USER}@{}", server.address);
    assert!(run.text().contains(&format!("--live --server {named}`")), "{}", run.text());
    assert_eq!(exit_code(&squall.run(&["pack", "latest", "--to", "run.tar.gz"])), 0);
    assert_eq!(files_with_password(squall.dir()), "");

    fs::remove_file(path).unwrap();
    let replay = |options: &[&str]| {
        let args = [&["replay", "run.tar.gz", "--live"], options].concat();
        wait_for_output(squall.spawn_with_env(&args, &[("PGPASSWORD", PASSWORD)]))
    };
    let unnamed = replay(&[]);
    assert!(unnamed.text().contains("asks for a password"), "{}", unnamed.text());
    let elsewhere = replay(&["--server", "postgres://appuser@127.0.0.1:1"]);
    assert!(exit_code(&elsewhere) == USAGE && elsewhere.stderr.contains(&named));
    let replayed = replay(&["--server", &named]);
    assert_eq!(server.contents().lines().count(), 10, "{}", replayed.text());

    for (output, n_left) in [(run, 5), (replayed, 0)] {
        let printed = output.stderr.split_once("`squall clean ").expect("a command").1;
        let args: Vec<&str> =
            ["clean"].into_iter().chain(printed.split('`').next().unwrap().split(' ')).collect();
        let cleaned = wait_for_output(squall.spawn_with_env(&args, &[("PGPASSWORD", PASSWORD)]));
        assert_eq!((exit_code(&cleaned), server.contents().lines().count()), (0, n_left));
    }
}

fn run_template(squall: &Squall, name: &str, options: &str) -> CapturedOutput {
    assert_eq!(exit_code(&squall.run(&["init", name])), 0);
    let file = format!("{name}.toml");
    // A busy machine must not cause a failover of Redis Cluster, which loses writes.
    let text = fs::read_to_string(squall.dir().join(&file)).expect("a cluster file");
    let text = text.replace("--cluster-node-timeout 1000", "--cluster-node-timeout 60000");
    fs::write(squall.dir().join(&file), text).expect("a cluster file");
    let args: Vec<&str> = ["run", &file].into_iter().chain(options.split_whitespace()).collect();
    wait_for_output(squall.spawn_with_env(&args, &[("PATH", &path_with_servers())]))
}

#[test]
#[ignore = "nightly: needs Redis"]
fn a_node_that_squall_starts_never_gets_the_password_in_the_environment() {
    let Some(squall) = cluster_or_skip() else { return };
    if !check_installed("redis-server", "redis-server") {
        return;
    }
    let file =
        format!("protocol = 'redis'\nport = 6379\nrun = 'redis-server --requirepass {PASSWORD}'");
    fs::write(squall.dir().join("db.toml"), file).unwrap();
    let run =
        wait_for_output(squall.spawn_with_env(&["run", "db.toml"], &[("REDISCLI_AUTH", PASSWORD)]));
    assert!(exit_code(&run) == 255 && run.text().contains("NOAUTH"), "{}", run.text());
}

#[test]
#[ignore = "nightly: needs Redis"]
fn all_workloads_follow_the_redirects_of_a_redis_cluster() {
    let Some(squall) = cluster_or_skip() else { return };
    if check_installed("redis-server", "redis-server") {
        let options = "--promises linearizable --faults none --time 4s --operation-timeout 5s";
        let run = run_template(&squall, "redis-cluster", options);
        assert!(exit_code(&run) == 0 && run.stdout.contains("10 workloads"), "{}", run.text());
    }
}

#[test]
#[ignore = "nightly: runs MariaDB, Galera and SeaweedFS"]
fn the_templates_with_built_in_clients_have_their_documented_verdicts() {
    let Some(squall) = cluster_or_skip() else { return };
    for (name, (program, package), options, expected) in [
        ("mysql", ("mariadb", "mariadb-server"), "", 0),
        ("galera", ("rsync", "rsync"), "--faults none", 1),
        ("galera", ("rsync", "rsync"), "--faults none --set sync=1", 0),
        ("s3", ("weed", "seaweedfs"), "--faults none", 0),
    ] {
        if check_installed(program, package) {
            let run = run_template(&squall, name, options);
            assert_eq!(exit_code(&run), expected, "{name} {options}: {}", run.text());
        }
    }
}
