//! The controls of drivers and of `restart`. All programs are `tests/data/control_application.py`.

use std::fs;

use super::{expect, run_in_both_modes, try_all};
use crate::common::{Squall, cluster_or_skip, require_python};

const APP: &str = "python3 -S $FILES/app.py";
const KILLS: &str = "run --faults kill@store --time 5s";
const REFUSED: &str = "no node responded";
const NOTHING: &str = "nothing was checked";

/// The switches of the store, the fields of `[driver]`, another service, the command, the exit code,
/// and a part of the output. A service is its program, its switches, and after `;` its fields.
const CONTROLS: [(&str, &str, &str, &str, i32, &str); 33] = [
    ("", "run = 'APP driver always'", "", KILLS, 0, "longest outage"),
    ("forgets", "run = 'APP driver always endless'", "", KILLS, 1, "listed once"),
    ("wedged", "run = 'APP driver always'", "", KILLS, 3, "assertion after the last heal"),
    ("", "run = 'APP driver sometimes'", "", KILLS, 3, NOTHING),
    ("asserts", "run = 'APP driver'", "", KILLS, 0, "1 assertion held"),
    ("asserts", "run = 'APP driver endless'", "", KILLS, 3, "or finished after the last heal"),
    ("asserts-at-start", "run = 'APP driver'", "", KILLS, 3, NOTHING),
    ("", "run = 'APP driver endless', finally = 'APP audit'", "", KILLS, 0, "`finally` passed"),
    ("", "run = 'sleep 999', finally = 'APP audit'", "", KILLS, 3, "or heard from a node"),
    ("", "run = 'echo x > log'", "", KILLS, 255, "before any fault, assertion or response"),
    ("", "run = 'APP driver fails'", "", KILLS, 1, "driver failed"),
    ("", "run = 'APP driver thread fails', finally = 'true'", "", KILLS, 1, "AssertionError: lost"),
    ("", "run = 'APP driver always'", "", "doctor", 0, "returns ="),
    ("", "run = 'APP driver sometimes'", "", "doctor", 1, NOTHING),
    ("", "run = 'APP driver always'", "gateway retries", "run", 1, "listed once"),
    ("", "run = 'APP driver always'", "gateway", "run", 0, "longest outage: 5."),
    ("", "run = 'APP driver always'", "worker", KILLS, 1, "exited unexpectedly"),
    ("", "run = 'APP driver always'", "worker; restart = 'always'", KILLS, 0, "restarted `worker`"),
    ("", "run = 'APP driver always'", "worker; restart = 'always'", "run", 0, "all took effect"),
    (
        "",
        "run = 'APP driver always'",
        "worker locks; restart = 'always'",
        KILLS,
        1,
        "every restart",
    ),
    ("", "run = 'APP driver always'", "worker aborts; restart = 'always'", KILLS, 1, "SIGSEGV"),
    ("", "run = 'APP driver always'", "worker fails; restart = 'always'", KILLS, 1, "unexpectedly"),
    (
        "",
        "run = 'APP driver always'",
        "worker; restart = 'always'; store = true",
        KILLS,
        1,
        "exited unexpectedly",
    ),
    (
        "",
        "run = 'true'",
        "worker || exit 127; restart = 'always'; env.PATH = '/'",
        KILLS,
        255,
        "127",
    ),
    ("", "run = 'true'", "audit", KILLS, 255, "add `once = true`"),
    ("", "run = 'APP driver wrong-port', finally = 'APP audit'", "", KILLS, 3, REFUSED),
    ("", "run = 'IP=localhost APP driver', finally = 'APP audit'", "", KILLS, 3, REFUSED),
    ("", "run = 'IP=typo APP driver', finally = 'APP audit'", "", KILLS, 3, REFUSED),
    ("asserts wedged", "run = 'APP driver'", "", KILLS, 3, "no node since its last restart"),
    (
        "",
        "run = 'APP driver always'",
        "worker locks late; restart = 'always'",
        KILLS,
        1,
        "every restart",
    ),
    ("", "run = 'APP driver always'", "worker recycles; restart = 'always'", "run", 0, "VALID"),
    (
        "",
        "run = 'APP driver always'",
        "gateway",
        "run --faults kill@store,pause@gateway",
        0,
        "kills of gateway",
    ),
    ("", "run = 'APP driver always'", "worker; restart = 'always'", "doctor", 0, "role worker"),
];

fn cluster_file(switches: &str, driver: &str, service: &str) -> String {
    let (command, fields) = service.split_once(';').unwrap_or((service, ""));
    let mut text = format!(
        "driver = {{ {driver} }}\n[role.store]\nport = 7000\nclients = {}\n\
         [service.store]\nrole = 'store'\nrun = 'APP store {switches}'\n",
        !command.starts_with("gateway")
    );
    if let Some(name) = command.split_whitespace().next() {
        let port = if name == "gateway" { "port = 7000\nclients = true" } else { "" };
        text += &format!(
            "[role.{name}]\n{port}\n[service.{name}]\nrole = '{name}'\nrun = 'APP {command}'\n\
             depends_on.store = 'healthy'\n{}",
            fields.replace(';', "\n")
        );
    }
    text.replace("APP", APP)
}

#[test]
#[ignore = "nightly: runs 33 clusters"]
fn an_application_gets_the_verdict_that_it_has_earned() {
    if cluster_or_skip().is_none() {
        return;
    }
    require_python();
    let named = CONTROLS.map(|it| (format!("application {} {} {} {}", it.0, it.1, it.2, it.3), it));
    try_all(named.into(), |(switches, driver, service, command, code, text)| {
        let squall = Squall::new();
        let write = |name, text: &str| fs::write(squall.dir().join(name), text).unwrap();
        write("app.py", include_str!("../../data/control_application.py"));
        write("app.toml", &cluster_file(switches, driver, service));
        let args = Vec::from_iter(command.split(' ').chain(["app.toml"]));
        expect(&run_in_both_modes(&squall, &args), code, text)
    });
}
