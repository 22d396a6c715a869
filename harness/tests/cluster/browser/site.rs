//! Browser tests of `squall serve`: the filters of the list, and every link of every kind of result.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::Child;

use serde_json::Value;

use super::chromium::HeadlessChromium;
use crate::common::servers::{ServerKind, TestServer};
use crate::common::{Squall, check_installed, exit_code};

struct Server {
    process: Child,
    url: String,
}

impl Server {
    fn start(squall: &Squall) -> Server {
        let mut process = squall.spawn(&["serve", "--out", "site", "--listen", "127.0.0.1:0"]);
        let mut line = String::new();
        let output = process.stdout.as_mut().expect("its output is piped");
        BufReader::new(output).read_line(&mut line).expect("it prints its address");
        let url = line.split_whitespace().last().expect("the line ends with a URL").to_owned();
        Server { process, url }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

const GATE: &str = r#"squall_gate = 1
[[check]]
name = "stale reads"
run  = "quorum --r 1 --w 1 --time 10s"
runs = 1
max_outage_ms = 1
"#;

fn make_results(squall: &Squall) {
    std::fs::write(squall.dir().join("gate.toml"), GATE).expect("the gate can be saved");
    run_all(
        squall,
        &[
            ("run quorum --r 1 --w 1 --time 10s --seed 1 --out site", &[1][..]),
            ("run raft --time 3s --faults kill --seed 1 --out site", &[0]),
            ("fuzz quorum --runs 2 --seed 1 --out site/night -- --r 1 --w 1 --time 3s", &[1]),
            ("fuzz raft --runs 2 --seed 1 --shard 1/2 --out site/shard -- --time 3s", &[0, 2]),
            ("compare quorum --r 1..2 --w 2 --runs 1 --time 3s --out site/comparison", &[0, 2]),
            ("gate gate.toml --out site/gate", &[1, 2]),
        ],
    );
}

/// Runs each command line, and expects one of its exit codes.
fn run_all(squall: &Squall, commands: &[(&str, &[i32])]) {
    for (line, codes) in commands {
        let output = squall.run(&Vec::from_iter(line.split(' ')));
        assert!(codes.contains(&exit_code(&output)), "{line}: {}", output.text());
    }
}

fn strings(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(|it| Some(it.as_str()?.to_owned())).collect()
}

#[test]
#[ignore = "needs Chromium"]
fn the_choices_of_the_list_combine_and_every_link_leads_somewhere() {
    if !check_installed("chromium", "chromium") {
        return;
    }
    let squall = Squall::new();
    make_results(&squall);
    let server = Server::start(&squall);
    let mut browser = HeadlessChromium::start(squall.dir());

    browser.open(&format!("{}?verdict=invalid&sort=seed", server.url), [1280, 800], "light");
    let overflow =
        "(it => it.scrollWidth - it.clientWidth)(document.querySelector('.runs .panel'))";
    assert_eq!(browser.evaluate(overflow), 0);
    browser.evaluate("q.value = new Date().getUTCFullYear() + '-'; q.form.submit()");
    let search =
        browser.wait_for("/q=\\d/.test(location.search) && window.q ? location.search : null");
    assert!(
        search.as_str().is_some_and(|it| it.ends_with("verdict=invalid&sort=seed")),
        "{search}"
    );
    let click = |text: &str| {
        format!("[...document.links].find(it => it.text.startsWith('{text}')).click()")
    };
    browser.wait_for("document.readyState === 'complete' || null");
    browser.evaluate(&click("all runs with"));
    browser.wait_for("document.querySelector('.this')?.text.includes('only this failure') || null");
    browser.evaluate(&click("all"));
    browser.wait_for("location.search === '?q=' || null");

    let parts =
        ["/night/", "/shard/", "/comparison/", "/gate/", "nights.html", ".tar.gz", "log.txt"];
    crawl(&mut browser, &server, &parts);
}

const UPGRADE_GATE: &str = r#"squall_gate = 1
[[check]]
name = "an upgrade loses nothing"
run  = "squall.toml --upgrade-from old/store --upgrade-variant full-stop"
runs = 1
"#;

#[test]
#[ignore = "needs Chromium and PostgreSQL"]
fn every_link_of_upgrades_isolation_levels_diagrams_and_minimized_plans_leads_somewhere() {
    if !check_installed("chromium", "chromium") {
        return;
    }
    let Some(squall) = crate::upgrades::pair("directory") else { return };
    let Some(postgres) = TestServer::start(ServerKind::Postgres) else { return };
    std::fs::write(squall.dir().join("gate.toml"), UPGRADE_GATE).expect("the gate can be saved");
    let levels = format!(
        "compare {} --live --time 2s --runs 1 --workload sql --out site/levels",
        postgres.url()
    );
    run_all(
        &squall,
        &[
            ("gate gate.toml --seed 1 --out site/upgrade", &[1]),
            (&levels, &[0, 1, 2]),
            ("fuzz quorum --sim --runs 30 --seed 1 --out site/night -- --r 1 --w 1", &[1]),
            ("sim raft --bug R13 --runs 60 --seed 1 --out site", &[1]),
        ],
    );
    let server = Server::start(&squall);
    let mut browser = HeadlessChromium::start(squall.dir());
    crawl(&mut browser, &server, &["/upgrade/", "/levels/", "/smaller/", "spacetime"]);
}

/// Follows every link of the site, and expects a URL with each of the `parts` among them.
fn crawl(browser: &mut HeadlessChromium, server: &Server, parts: &[&str]) {
    let mut seen = BTreeSet::from([server.url.clone()]);
    let mut pending = vec![server.url.clone(), format!("{}latest", server.url)];
    while let Some(url) = pending.pop() {
        let status = std::process::Command::new("curl")
            .args(["--silent", "--location", "--output", "/dev/null"])
            .args(["--write-out", "%{http_code} %{content_type}", &url])
            .output()
            .expect("curl runs");
        let status = String::from_utf8_lossy(&status.stdout).into_owned();
        assert!(status.starts_with("200 "), "{url}: {status}");
        if !status.contains("html") {
            continue;
        }
        browser.open(&url, [1280, 800], "light");
        let lost = "[...document.links].filter(it => it.getAttribute('href')[0] === '#' && !it.hash.includes('=') \
                    && !document.getElementById(it.hash.slice(1))).map(it => it.hash)";
        assert_eq!(strings(&browser.evaluate(lost)), Vec::<String>::new(), "{url}");
        let links = "[...document.links].map(it => it.origin + it.pathname)";
        for link in strings(&browser.evaluate(links)) {
            if link.starts_with(&server.url) && seen.insert(link.clone()) {
                pending.push(link);
            }
        }
    }
    for part in parts {
        assert!(seen.iter().any(|url| url.contains(part)), "{part}: {seen:?}");
    }
    assert_eq!(browser.console_messages, Vec::<String>::new(), "the console is empty");
}
