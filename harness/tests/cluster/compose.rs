//! Runs Compose projects under Squall. Their images come by name from a real Docker engine.

mod fixtures;
mod services;
mod test_commands;

use std::fs;

use serde_json::json;

use self::fixtures::{ComposeFixture, assert_exits, edit_cluster_file};

const ETCD: [(&str, &str); 2] =
    [("/usr/bin/etcd", "etcd-server"), ("/usr/bin/etcdctl", "etcd-client")];

/// Returns the lines in which the mirror project's program says what it sees.
fn seen(log: &str) -> Vec<&str> {
    log.lines().filter_map(|line| Some(line.split_once("seen ")?.1.trim_end())).collect()
}

#[test]
#[ignore = "needs root, dockerd and Compose"]
fn processes_see_the_same_under_docker_and_under_squall() {
    let Some(project) = ComposeFixture::start_or_skip("mirror", &[]) else { return };
    let squall = &project.squall;
    let config = json!({
        "Entrypoint": ["/probe"], "Cmd": ["serve", "default"], "User": "store", "WorkingDir": "/data",
        "Env": ["PATH=/usr/bin", "FROM_IMAGE=kept", "PEERS=own"],
    });
    project.add_image("mirror:dev", &[], &config);
    let said = assert_exits(squall, 0, &["init", "compose.yaml"]);
    assert!(
        said.lines().any(|it| it.contains("`[secrets]`") && it.contains("FROM_CALLER")),
        "{said}"
    );
    assert!(said.contains("role db: db1, db2, db3") && said.contains("ignored `ports` of db2"));
    let check = "until wget -qO- http://tester:8080/from-image; do sleep 0.1; done";
    let driver = format!("omit = []\ndriver.finally = 'busybox sh -c \"{check}\"'");
    edit_cluster_file(squall, "omit = []", &driver);
    let report = assert_exits(squall, 0, &["run", "--faults=none", "--time=1s"]);
    for expected in [
        "reach: /data on n1, n2; /settings on n3",
        "/shared on n1, n2, n3 (shared)",
        "/scratch on n1, n2, n3 (tmpfs)",
    ] {
        assert!(report.contains(expected), "{report}");
    }
    let written = fs::read_to_string(squall.dir().join("writable/store.conf")).unwrap();
    assert_eq!(written, "sync never\n", "the host is not changed");
    let packed = assert_exits(squall, 0, &["pack", "latest", "--to", "run.tar.gz"]);
    assert!(packed.contains("a replay needs the secrets FROM_CALLER"), "{packed}");
    let names = project.docker(&["tar", "--list", "--file", "run.tar.gz"]);
    assert!(names.contains("/log.txt") && !names.contains("/volumes/"), "{names}");

    project.docker(&["docker-compose", "up", "--detach"]);
    let log_of = |service: &str| project.docker(&["docker-compose", "logs", service]);
    squall.wait_for("the last service", || seen(&log_of("tester")).last() == Some(&"0"));
    for (service, node) in [
        ("prepare", "service-prepare"),
        ("db1", "n1"),
        ("db2", "n2"),
        ("db3", "n3"),
        ("tester", "service-tester"),
    ] {
        let own = fs::read_to_string(squall.latest().join("nodes").join(node).join("log.txt"));
        let own = own.unwrap();
        assert!(!own.contains("a password") && !own.contains("FROM_FILE=a b"), "{own}");
        let own = own.replace("${secrets/token}", "FROM_FILE=a b");
        assert_eq!(
            seen(&own.replace("${FROM_CALLER}", "a password")),
            seen(&log_of(service)),
            "{service}"
        );
    }
    assert!(seen(&log_of("tester")).contains(&"/shared/order:4242"));
}

#[test]
#[ignore = "nightly: needs root, dockerd, Compose and etcd"]
fn etcd_passes_its_test_commands_unless_it_does_not_sync() {
    let Some(project) = ComposeFixture::start_or_skip("etcd", &ETCD) else { return };
    let squall = &project.squall;
    project.add_image("etcd-client:dev", &["/usr/bin/etcdctl"], &json!({}));
    fs::remove_dir_all(squall.dir().join("image")).unwrap();
    let missing = assert_exits(squall, 0, &["init", "compose.yaml", "--out", "early"]);
    assert!(missing.contains("docker pull etcd-server:dev\n"), "{missing}");
    project.add_image("etcd-server:dev", &["/usr/bin/etcd"], &json!({ "Cmd": ["etcd"] }));
    assert_exits(squall, 0, &["init", "compose.yaml"]);
    let report = assert_exits(squall, 0, &["run", "--seed=1"]);
    assert!(
        report.contains("mounts that disk faults reach: /var/etcd/data on n1, n2, n3"),
        "{report}"
    );
    edit_cluster_file(squall, "NO_FSYNC = \"false\"", "NO_FSYNC = \"true\"");
    assert_exits(squall, 1, &["run", "--seed=1", "--faults=all-down", "--flush-after-setup"]);
    assert!(!squall.dir().join("data").exists(), "the host is not changed");
}

#[test]
#[ignore = "nightly: needs root, dockerd, Compose and Redis"]
fn redis_with_sentinel_loses_writes_in_a_failover() {
    let programs =
        [("/usr/bin/redis-server", "redis-server"), ("/usr/bin/redis-cli", "redis-server")];
    let Some(project) = ComposeFixture::start_or_skip("sentinel", &programs) else { return };
    let config = json!({ "User": "store", "WorkingDir": "/data", "Volumes": { "/data": {} } });
    project.add_image("redis:dev", &programs.map(|it| it.0), &config);
    let squall = &project.squall;
    assert_exits(squall, 0, &["init", "compose.yaml"]);
    // A promoted replica restarts with `--replicaof`, after which no node may be the master.
    edit_cluster_file(squall, "omit = ", "takes_over = '4s'\ndisclaims = ['kill']\nomit = ");
    let lossy = assert_exits(squall, 1, &["run", "--seed=1"]);
    assert!(lossy.contains("lost"), "{lossy}");
    assert_exits(squall, 0, &["run", "--seed=1", "--set=wait=2"]);
}

#[test]
#[ignore = "nightly: needs root, dockerd, Compose, Patroni and HAProxy"]
fn patroni_behind_a_proxy_loses_writes_only_without_synchronous_mode() {
    let programs = [ETCD[0], ("/usr/bin/patroni", "patroni"), ("/usr/sbin/haproxy", "haproxy")];
    let Some(project) = ComposeFixture::start_or_skip("patroni", &programs) else { return };
    let python = fs::canonicalize("/usr/bin/python3").unwrap().display().to_string();
    let library = python.replace("/bin/", "/lib/");
    let mut paths = vec!["/usr/bin/python3", &library, "/usr/lib/python3/dist-packages"];
    paths.extend(["/usr/lib/postgresql", "/usr/share/postgresql", "/usr/share/zoneinfo/UTC"]);
    let ciphers = format!("/usr/lib/{}-linux-gnu/ossl-modules", std::env::consts::ARCH);
    paths.extend(programs.map(|it| it.0).into_iter().chain([&*ciphers]));
    let config =
        json!({ "Entrypoint": ["/entrypoint"], "User": "store", "Volumes": { "/data": {} } });
    project.add_image("patroni:dev", &paths, &config);
    let squall = &project.squall;
    assert_exits(squall, 0, &["init", "compose.yaml"]);
    edit_cluster_file(squall, "omit = ", "takes_over = '8s'\nreturns = '3s'\nomit = ");
    // The proxy still reaches the primary, so it acknowledges writes that no replica gets.
    let plan = fixtures::run(squall, &["plan", "--faults=none", "--time=35s"]).stdout;
    let mut plan: serde_json::Value = serde_json::from_str(&plan).unwrap();
    plan["schedule"] = json!([{
        "id": 0, "at_ms": plan["timing"]["warm_up_ms"], "for_ms": 15_000,
        "fault": {"partition": {"shape": {"isolate-one": {"target": "leader"}}}},
        "role": "patroni", "cut_from": ["etcd", "patroni"],
    }]);
    fs::write(squall.dir().join("plan.json"), plan.to_string()).unwrap();
    let args = ["run", "squall.toml", "--plan=plan.json"];
    assert_exits(squall, 0, &args);
    let path = squall.dir().join("patroni.env");
    let variables = fs::read_to_string(&path).unwrap();
    fs::write(path, variables.replace("SYNCHRONOUS=true", "SYNCHRONOUS=false")).unwrap();
    let lossy = assert_exits(squall, 1, &args);
    assert!(lossy.contains("lost"), "{lossy}");
}
