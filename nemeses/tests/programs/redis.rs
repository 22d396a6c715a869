//! Tests Redis under connection resets, pauses, kills, descriptor limits and clock skew.

use std::io::{BufRead, BufReader, Read};
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use squall_nemeses::limits::descriptors::DescriptorLimiter;
use squall_nemeses::link_quality::LinkQuality;
use squall_nemeses::process::{kill, namespace_pids, pause, resume};

use crate::combined_output;
use crate::support::program::{ChildGuard, TIMEOUT, find_program, wait_until};
use crate::support::redis::{RedisLauncher, RedisServer, configure_redis};
use crate::support::requirements::report_missing;
use crate::support::run_isolated;
use crate::support::wired::{NetworkFixture, for_each_network};

/// Starts Redis on n2, listening on TCP. Reports it as missing and returns `None` if not installed.
fn start_redis_on_n2(
    test: &str,
    cluster: &NetworkFixture,
    data: &tempfile::TempDir,
) -> Option<RedisServer> {
    let address = cluster.star.address("n2").to_string();
    match configure_redis(
        data.path(),
        &["--port", "6379", "--bind", &address, "--protected-mode", "no"],
    ) {
        Ok(prepared) => Some(
            prepared.start_with(|command| cluster.star.on_node("n2", || command.spawn().unwrap())),
        ),
        Err(why) => {
            report_missing(test, &why);
            None
        }
    }
}

/// Returns a `redis-cli` command that sends `args` to the server at `address`.
fn cli_command(address: Ipv4Addr, args: &[&str]) -> Command {
    let mut command = Command::new(find_program("redis-cli", "redis-tools").unwrap());
    command.args(["-h", &address.to_string(), "-p", "6379"]).args(args);
    command
}

/// Starts `redis-cli` on n1 and waits until it prints `expected`.
fn start_cli(cluster: &NetworkFixture, args: &[&str], expected: &str) -> ChildGuard {
    let mut command = cli_command(cluster.star.address("n2"), args);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut client = ChildGuard(cluster.star.on_node("n1", || command.spawn().unwrap()));
    let mut lines = BufReader::new(client.0.stdout.take().unwrap()).lines();
    let found = lines.by_ref().map_while(Result::ok).any(|line| line.contains(expected));
    assert!(found, "redis-cli ended and never said `{expected}`");
    // Keep draining stdout, so that `redis-cli` does not block on a full pipe.
    std::thread::spawn(move || lines.for_each(drop));
    client
}

#[test]
#[ignore = "needs Redis"]
fn redis_and_redis_cli_see_connection_resets_and_can_reconnect() {
    const NAME: &str = "redis::redis_and_redis_cli_see_connection_resets_and_can_reconnect";
    for_each_network(NAME, 2, |cluster| {
        let data = tempfile::tempdir().unwrap();
        let reset = LinkQuality { resets: 1, ..LinkQuality::default() };
        if !cluster.supports(&reset) {
            return;
        }
        let Some(redis) = start_redis_on_n2(NAME, cluster, &data) else { return };
        let mut pinging = start_cli(cluster, &["-r", "-1", "-i", "0.01", "PING"], "PONG");
        let _listening = start_cli(cluster, &["SUBSCRIBE", "news"], "subscribe");
        let mut client = redis.client();
        assert_eq!(client.execute("PUBLISH news before"), "1");
        cluster.apply(&[("n1", "n2", &reset)]);
        wait_until("redis-cli to end", || pinging.0.try_wait().unwrap().is_some());
        let mut error = String::new();
        pinging.0.stderr.take().unwrap().read_to_string(&mut error).unwrap();
        assert!(error.contains("Connection reset by peer"), "{error}");
        // The kernel network resets a connection only when it carries a packet, so keep publishing.
        wait_until("the server to lose its listener", || {
            client.execute("PUBLISH news after") == "0"
        });
        let ping = || {
            cluster.star.on_node("n1", || {
                combined_output(&mut cli_command(cluster.star.address("n2"), &["PING"]))
            })
        };
        assert_eq!(ping(), "PONG\n", "a reset is over at once");
        cluster.apply(&[]);
        assert_eq!(ping(), "PONG\n");
    });
}

#[test]
#[ignore = "needs Redis"]
fn redis_cli_is_refused_by_a_link_that_refuses_and_by_no_other() {
    const NAME: &str = "redis::redis_cli_is_refused_by_a_link_that_refuses_and_by_no_other";
    for_each_network(NAME, 2, |cluster| {
        let data = tempfile::tempdir().unwrap();
        let refuse = LinkQuality { refuse: true, ..LinkQuality::default() };
        if !cluster.supports(&refuse) {
            return;
        }
        let Some(_redis) = start_redis_on_n2(NAME, cluster, &data) else { return };
        let ping = |from| {
            cluster.star.on_node(from, || {
                combined_output(&mut cli_command(cluster.star.address("n2"), &["PING"]))
            })
        };
        assert_eq!(ping("n1"), "PONG\n");
        cluster.apply(&[("n1", "n2", &refuse)]);
        assert!(ping("n1").contains("Connection refused"), "{}", ping("n1"));
        assert_eq!(ping("clients"), "PONG\n");
        cluster.apply(&[]);
        assert_eq!(ping("n1"), "PONG\n");
    });
}

/// Redis running under an init process in its own PID namespace, as on a real node.
struct RedisNode {
    redis: RedisServer,
}

impl RedisNode {
    fn start(prepared: RedisLauncher) -> RedisNode {
        let in_namespace = |command: &mut Command| -> Child {
            let mut init = Command::new("/bin/sh");
            init.args(["-c", "\"$@\" & wait", "init"])
                .arg(command.get_program())
                .args(command.get_args());
            let start = || {
                // `CLONE_NEWPID` affects all later children of the calling thread, so use a
                // separate thread.
                unshare(CloneFlags::CLONE_NEWPID).unwrap();
                init.stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap()
            };
            std::thread::scope(|scope| scope.spawn(start).join().unwrap())
        };
        RedisNode { redis: prepared.start_with(in_namespace) }
    }

    fn init_pid(&self) -> u32 {
        self.redis.server.0.id()
    }
}

fn with_redis_node(
    test: &str,
    data: &tempfile::TempDir,
    options: &[&str],
    body: impl FnOnce(RedisNode),
) {
    run_isolated(test, || match configure_redis(data.path(), options) {
        Ok(prepared) => body(RedisNode::start(prepared)),
        Err(why) => report_missing(test, &why),
    });
}

#[test]
#[ignore = "needs Redis"]
fn a_paused_redis_takes_a_request_and_answers_when_it_is_continued() {
    let data = tempfile::tempdir().unwrap();
    with_redis_node(
        "redis::a_paused_redis_takes_a_request_and_answers_when_it_is_continued",
        &data,
        &[],
        |node| {
            let mut client = node.redis.client();
            client.execute("SET a before");
            assert!(pause(node.init_pid(), TIMEOUT).unwrap().ok);
            let mut waiting = node.redis.client();
            waiting.0.get_ref().set_read_timeout(Some(Duration::from_millis(300))).unwrap();
            assert!(
                waiting.request(&["SET", "a", "during"]).is_err(),
                "a paused server answers nobody"
            );
            assert!(resume(node.init_pid(), TIMEOUT).unwrap().ok);
            // The request sent during the pause is executed, although its client has timed out.
            wait_until("the request of the pause", || client.execute("GET a") == "during");
            assert!(namespace_pids(node.init_pid()).unwrap().len() == 1);
        },
    );
}

#[test]
#[ignore = "needs Redis"]
fn a_killed_redis_keeps_its_unsynced_writes_while_the_host_stays_up() {
    let data = tempfile::tempdir().unwrap();
    let options = ["--appendonly", "yes", "--appendfsync", "no"];
    with_redis_node(
        "redis::a_killed_redis_keeps_its_unsynced_writes_while_the_host_stays_up",
        &data,
        &options,
        |node| {
            let mut client = node.redis.client();
            client.execute("SET a acknowledged");
            let killed = kill(node.init_pid(), TIMEOUT).unwrap();
            assert!(killed.ok && killed.n_processes == 1, "{killed:?}");
            assert!(client.request(&["PING"]).is_err(), "its connections are gone");
            assert!(node.redis.try_client().is_err());
            let again = configure_redis(data.path(), &options).unwrap().start();
            assert_eq!(again.client().execute("GET a"), "acknowledged");
        },
    );
}

#[test]
#[ignore = "needs Redis"]
fn a_redis_without_descriptors_takes_no_connection_until_it_has_some_again() {
    let data = tempfile::tempdir().unwrap();
    with_redis_node(
        "redis::a_redis_without_descriptors_takes_no_connection_until_it_has_some_again",
        &data,
        &[],
        |node| {
            let mut old = node.redis.client();
            assert_eq!(node.redis.client().execute("PING"), "PONG");
            // Redis may not have noticed yet that the last connection has closed.
            wait_until("the others to be gone", || {
                old.execute("CLIENT LIST TYPE normal").lines().count() == 1
            });
            let mut descriptors = DescriptorLimiter::default();
            assert!(descriptors.limit(node.init_pid(), Some(0)).unwrap().ok);
            let mut refused = node.redis.client();
            refused.0.get_ref().set_read_timeout(Some(Duration::from_millis(300))).unwrap();
            assert!(refused.request(&["PING"]).is_err());
            assert_eq!(old.execute("PING"), "PONG", "what is open stays open");
            assert!(descriptors.limit(node.init_pid(), None).unwrap().ok);
            // The connection waited in the accept queue with its `PING`, so the first reply is
            // `PONG`.
            refused.0.get_ref().set_read_timeout(Some(TIMEOUT)).unwrap();
            assert_eq!(refused.request(&["ECHO", "later"]).unwrap(), "PONG");
            assert_eq!(node.redis.client().execute("PING"), "PONG");
        },
    );
}

#[cfg(target_arch = "x86_64")]
#[test]
#[ignore = "needs Redis"]
fn redis_keys_expire_according_to_the_skewed_clock() {
    use squall_nemeses::clock::{ClockPage, ClockSkew, spawn};
    const HOUR_MS: i64 = 3_600_000;
    let dir = tempfile::tempdir().unwrap();
    let mut page = ClockPage::create(&dir.path().join("page")).unwrap();
    let data = tempfile::tempdir().unwrap();
    let prepared = match configure_redis(data.path(), &[]) {
        Ok(prepared) => prepared,
        Err(why) => {
            return report_missing("redis::redis_keys_expire_according_to_the_skewed_clock", &why);
        }
    };
    let path = page.path().to_owned();
    let redis = prepared.start_with(|command| spawn(command, &path, Command::spawn).unwrap().0);
    let mut client = redis.client();
    let mut check_time = |page: &ClockPage, when: &str| {
        let before = page.skewed_time_ns(squall_nemeses::clock::true_time_ns());
        let reply = client.execute("TIME");
        let after = page.skewed_time_ns(squall_nemeses::clock::true_time_ns());
        let (seconds, micros) = reply.split_once(' ').unwrap();
        let reading =
            (seconds.parse::<i64>().unwrap() * 1_000_000 + micros.parse::<i64>().unwrap()) * 1_000;
        assert!(
            (before - 1_000..=after).contains(&reading),
            "{when}: {reading} is not within {before}..={after}"
        );
        reading
    };
    let mut keys = redis.client();
    let jump = |hours: i64| ClockSkew { offset_ms: hours * HOUR_MS, ..ClockSkew::default() };
    check_time(&page, "before the fault");
    keys.execute("SET short x EX 3600");
    keys.execute("SET long x EX 36000");

    page.set(&jump(-1)).unwrap();
    check_time(&page, "an hour back");
    let left = keys.execute("TTL short").parse::<i64>().unwrap();
    assert!((7_100..=7_200).contains(&left), "an hour more to live: {left} s");
    page.set(&jump(2)).unwrap();
    check_time(&page, "two hours ahead");
    assert_eq!((keys.execute("GET short"), keys.execute("GET long")), ("(nil)".into(), "x".into()));
    page.set(&ClockSkew { frozen: true, ..jump(2) }).unwrap();
    assert_eq!(check_time(&page, "frozen"), check_time(&page, "frozen still"));

    page.set(&ClockSkew::default()).unwrap();
    check_time(&page, "after the heal");
    let left = keys.execute("TTL long").parse::<i64>().unwrap();
    assert!((35_000..=36_000).contains(&left), "as long as was asked: {left} s");
    assert_eq!(
        (keys.execute("GET short"), keys.execute("GET long")),
        ("(nil)".into(), "x".into()),
        "what expired stays so"
    );
}
