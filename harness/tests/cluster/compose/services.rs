//! Runs cluster files whose services are written by hand, from an image archive.

use std::fs;

use serde_json::json;

use super::fixtures::{assert_exits, build_image, images_or_skip};
use crate::common::Squall;

/// Two nodes, and a driver that passes.
pub(super) const ROLE: &str =
    "[role.db]\ncount = 2\nport = 80\n[role.db.service]\ncommand = ['httpd', '-f']\n";

pub(super) fn write_cluster_file(squall: &Squall, text: &str) {
    let text = format!("image = 'busybox.tar'\n{text}");
    fs::write(squall.dir().join("squall.toml"), text).expect("a file of the test");
}

fn setup_or_skip() -> Option<Squall> {
    let squall = images_or_skip()?;
    let config = json!({ "Healthcheck": { "Test": ["CMD-SHELL", "test ! -e /sick"] } });
    build_image(&squall, "busybox.tar", &[], &config);
    Some(squall)
}

fn run_with(squall: &Squall, code: i32, fields: &str, options: &str) -> String {
    write_cluster_file(squall, &format!("driver.finally = 'true'\n{ROLE}{fields}"));
    let args = ["run", "--seed=1"].into_iter().chain(options.split(' '));
    assert_exits(squall, code, &Vec::from_iter(args))
}

const QUIET: &str = "--faults=none --time=1s";

#[test]
#[ignore = "nightly: needs BusyBox"]
fn a_set_up_that_fails_is_a_harness_error_that_names_the_service() {
    let Some(squall) = setup_or_skip() else { return };
    fs::write(squall.dir().join("large"), vec![0; 1_100_000]).unwrap();
    for (fields, expected) in [
        ("once = true\nrun = 'echo no schema; exit 3'", "`job` failed during the set-up"),
        ("once = true\nrun = 'sleep 99'", "remove its `once`"),
        ("run = 'touch /sick; sleep 99'\npost_start = [{command = 'sleep 1'}]", "test ! -e /sick"),
        ("run = 'sleep 99'\npost_start = [{command = ['false']}]", "`post_start` command `false`"),
        ("run = 'sleep 1; exit 1'\nhealth = []\nrestart = 'always'", "kept exiting"),
        ("run = 'true'\nmounts.'/x' = {type = 'bind', source = 'large', limit_mb = 1}", "limit_mb"),
        ("role = 'one'\nrun = 'true'\nport = 1\n[role.one]\nclients = true", "add `once = true`"),
    ] {
        let fields = format!("[service.job]\nstart_timeout = '2s'\n{fields}");
        let said = run_with(&squall, 255, &fields, QUIET);
        assert!(said.contains(expected), "{fields}: {said}");
    }
}

#[test]
#[ignore = "nightly: needs BusyBox"]
fn an_exit_is_a_restart_during_the_set_up_and_a_crash_before_the_first_fault() {
    let Some(squall) = setup_or_skip() else { return };
    let script = "test -e /again || { touch /again; exit 1; }; \
                  until wget -qO- n1/etc/passwd && test -e $FILES/results/latest/shared; do sleep 0.1; done; exit 7";
    let fields = format!("[service.flaky]\nrestart = 'always'\nrun = '{script}'");
    let said = run_with(&squall, 1, &fields, "--faults=none --time=3s");
    assert!(said.contains("restarting `flaky` during the set-up"), "{said}");
    assert!(said.contains("service-flaky") && said.contains("exit status 7"), "{said}");
}

#[test]
#[ignore = "needs BusyBox"]
fn a_dependant_waits_for_the_real_server_and_finds_all_replicas_by_dns() {
    let Some(squall) = setup_or_skip() else { return };
    let fields = r#"aliases = ['replicas']
[service.slow]
run = 'httpd -f -p 127.0.0.1:80 & sleep 1; kill $!; wait; exec httpd -f'
health = 'wget -qO- 127.0.0.1/etc/passwd'
[service.warm-up]
once = true
optional = true
run = 'false'
[service.job]
once = true
depends_on = { slow = 'healthy', warm-up = 'completed' }
run = """wget -qO- slow/etc/passwd && ping -c1 replicas &&
  test $(nslookup -type=a replicas 127.0.0.11 | grep -c 'Address.* 10.77') = 2""""#;
    assert!(run_with(&squall, 0, fields, QUIET).contains("`warm-up` failed"));
}

#[test]
#[ignore = "needs BusyBox"]
fn disk_faults_reach_a_private_mount_and_a_shared_one_makes_the_run_vacuous() {
    let Some(squall) = setup_or_skip() else { return };
    for (source, code, expected) in [
        ("own$INDEX", 0, "disk faults reach: /store on n1, n2"),
        ("all", 3, "had files changed in the shared mount /store"),
    ] {
        let fields = format!(
            "entrypoint = ['sh', '-c', '\"$0\" $1 & while date >> /store/log; do sleep 0.2; done']\n\
             mounts.'/store' = {{ type = 'volume', source = '{source}' }}"
        );
        let said = run_with(&squall, code, &fields, "--faults=power --time=6s");
        assert!(said.contains(expected), "{said}");
        let history = fs::read_to_string(squall.latest().join("history.jsonl")).unwrap();
        assert_eq!(history.contains("\"store/log\""), code == 0, "only a private mount loses data");
        let said = run_with(&squall, code, &fields, "--faults=wipe --time=6s");
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
#[ignore = "nightly: needs BusyBox"]
fn a_mount_of_the_project_leaves_out_the_results_and_survives_a_pack() {
    let Some(squall) = setup_or_skip() else { return };
    fs::create_dir(squall.dir().join("conf")).unwrap();
    fs::write(squall.dir().join("conf/n1"), "1").unwrap();
    let job = |source: &str, check: &str| {
        let mount = format!("mounts.'/m' = {{ type = 'bind', source = '{source}' }}");
        format!("[service.job]\nonce = true\n{mount}\nrun = '{check} && rm -r /m/*'")
    };
    run_with(&squall, 0, &job("conf", "test -f /m/n1"), QUIET);
    assert_exits(&squall, 0, &["pack", "latest", "--to", "run.tar.gz"]);
    let whole = job(".", "test -f /m/conf/n1 -a ! -e /m/results");
    run_with(&squall, 0, &whole, QUIET);
    assert_exits(&squall, 0, &["pack", "latest", "--to", "whole.tar.gz"]);
    fs::remove_dir_all(squall.dir().join("conf")).unwrap();
    fs::remove_file(squall.dir().join("busybox.tar")).unwrap();
    let refused = assert_exits(&squall, 254, &["replay", "whole.tar.gz", "--out", "other"]);
    assert!(refused.contains("not in its archive: ."), "{refused}");
    assert_exits(&squall, 0, &["replay", "run.tar.gz", "--out", "else where"]);
}

#[test]
#[ignore = "nightly: needs BusyBox"]
fn a_workload_service_is_a_driver_that_only_faults_on_the_clients_reach() {
    let Some(squall) = setup_or_skip() else { return };
    let assertion =
        r#"{"antithesis_assert": {"assert_type": "always", "message": "m", "condition": '$ok'}}"#;
    let script = format!(
        "while sleep 0.1; do ok=true; for node in n1 n2; do ping -c1 -W1 $node || ok=false; done; \
         echo '{assertion}' >> $SQUALL_ASSERTIONS; done"
    );
    let workload =
        format!("[service.load]\nenv.SQUALL_ASSERTIONS = '/dev/null'\nrun = '''{script}'''");
    write_cluster_file(&squall, &format!("driver.services = ['load']\n{ROLE}{workload}"));
    let run = |code, faults| assert_exits(&squall, code, &["run", "--seed=1", "--time=8s", faults]);
    run(0, "--faults=kill,partition");
    assert!(run(1, "--faults=client-cut").contains("reported by driver load"));
    write_cluster_file(
        &squall,
        &format!("driver.services = ['load']\n{ROLE}[service.load]\nrun = 'true'"),
    );
    run(3, "--faults=kill");
}
