//! Tests link faults against iperf3's own figures for throughput, retransmissions, loss and order.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use squall_nemeses::link_quality::{DirectedLink, LinkQuality, RateLimit, ReorderSettings};

use crate::fits_binomial;
use crate::support::program::{ChildGuard, TIMEOUT, find_program, run_with_timeout};
use crate::support::requirements::report_missing;
use crate::support::wired::{NetworkFixture, for_each_network};

/// Fraction of a 1500-byte packet that is payload, after the IP header and a TCP header with
/// timestamps.
const TCP_PAYLOAD_SHARE: f64 = 1448.0 / 1500.0;

/// Runs `body` with the path of iperf3 on each network that supports `quality`.
fn with_iperf3(test: &str, quality: &LinkQuality, body: impl Fn(&NetworkFixture, &Path)) {
    for_each_network(test, 2, |cluster| match find_program("iperf3", "iperf3") {
        Ok(iperf3) if cluster.supports(quality) => body(cluster, &iperf3),
        Ok(_) => {}
        Err(why) => report_missing(test, &why),
    });
}

/// Starts a one-off iperf3 server on n2 and waits until it listens. Also returns its later output.
fn start_server(cluster: &NetworkFixture, iperf3: &Path) -> (ChildGuard, Receiver<String>) {
    let mut command = Command::new(iperf3);
    command.args([
        "-s",
        "-1",
        "--forceflush",
        "-i",
        "0.1",
        "-B",
        &cluster.star.address("n2").to_string(),
    ]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut server = ChildGuard(cluster.star.on_node("n2", || command.spawn().unwrap()));
    let lines = stream_lines(&mut server.0);
    assert!(lines.iter().any(|line| line.starts_with("Server listening")), "iperf3 does not serve");
    (server, lines)
}

/// Returns a channel that receives the lines of the program's stdout as they are written.
fn stream_lines(program: &mut Child) -> Receiver<String> {
    let lines = BufReader::new(program.stdout.take().unwrap()).lines();
    let (sender, receiver) = mpsc::channel();
    // Keep reading after the receiver is dropped, because a full pipe would block the program.
    std::thread::spawn(move || {
        lines.map_while(Result::ok).for_each(|line| drop(sender.send(line)))
    });
    receiver
}

fn client_command(cluster: &NetworkFixture, iperf3: &Path, options: &[&str]) -> Command {
    let mut command = Command::new(iperf3);
    command.args(["-c", &cluster.star.address("n2").to_string()]).args(options);
    command
}

/// Runs an iperf3 client on n1 against a server on n2 and returns its JSON report.
fn run_iperf3(cluster: &NetworkFixture, iperf3: &Path, options: &[&str]) -> Value {
    let (_server, _lines) = start_server(cluster, iperf3);
    let mut command = client_command(cluster, iperf3, options);
    let output = cluster.star.on_node("n1", || run_with_timeout(command.arg("-J")));
    let report: Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {output:?}"));
    assert!(report["error"].is_null(), "{report}");
    report
}

fn number_at(report: &Value, path: &str) -> f64 {
    report.pointer(path).and_then(Value::as_f64).unwrap_or_else(|| panic!("no {path} in {report}"))
}

fn degrade_link(cluster: &NetworkFixture, quality: &LinkQuality) {
    cluster.apply(&[("n1", "n2", quality)]);
}

fn heal_links(cluster: &NetworkFixture) {
    cluster.apply(&[]);
}

#[test]
#[ignore = "needs iperf3"]
fn iperf3_measures_the_configured_rate_limit() {
    let quality = LinkQuality {
        rate: Some(RateLimit { kbit_per_s: 20_000, queue_us: 100_000 }),
        ..LinkQuality::default()
    };
    with_iperf3("iperf::iperf3_measures_the_configured_rate_limit", &quality, |cluster, iperf3| {
        let mbit_per_s = |n: &str| {
            number_at(&run_iperf3(cluster, iperf3, &["-n", n]), "/end/sum_received/bits_per_second")
                / 1e6
        };
        assert!(mbit_per_s("20M") > 40.0, "before the fault");
        degrade_link(cluster, &quality);
        let limited = mbit_per_s("5M");
        println!(
            "measured 20 Mbit/s by iperf3: {limited:.2} Mbit/s of payload, at most {:.2}",
            20.0 * TCP_PAYLOAD_SHARE
        );
        // A loaded host may stay below the rate, but can exceed it only by one token bucket.
        assert!((10.0..=20.0 * TCP_PAYLOAD_SHARE * 1.01).contains(&limited), "{limited} Mbit/s");
        heal_links(cluster);
        assert!(mbit_per_s("20M") > 40.0, "after the heal");
    });
}

#[test]
#[ignore = "needs iperf3"]
fn lost_and_corrupted_packets_are_retransmitted() {
    let share =
        |loss_ppm, corrupt_ppm| LinkQuality { loss_ppm, corrupt_ppm, ..LinkQuality::default() };
    for quality in [share(30_000, 0), share(0, 30_000)] {
        with_iperf3(
            "iperf::lost_and_corrupted_packets_are_retransmitted",
            &quality,
            |cluster, iperf3| {
                let run = || {
                    let report = run_iperf3(cluster, iperf3, &["-n", "10M"]);
                    ["/end/sum_sent/retransmits", "/end/sum_received/bytes"]
                        .map(|path| number_at(&report, path))
                };
                // On a busy host even a healthy link has retransmissions, but not in every run.
                let min_retransmits = || (0..3).map(|_| run()[0]).fold(f64::INFINITY, f64::min);
                let before = min_retransmits();
                degrade_link(cluster, &quality);
                let [retransmits, bytes] = run();
                // Estimate the lost packets from the bytes received. Each is retransmitted at least
                // once.
                let lost = bytes / 1448.0 * 0.03;
                println!(
                    "measured 3 % loss by iperf3: {retransmits} retransmissions, {before} before, {lost:.0} expected"
                );
                assert!(
                    retransmits > lost / 2.0 && retransmits > 2.0 * before,
                    "{retransmits} retransmissions, {lost} packets lost"
                );
                heal_links(cluster);
                let after = min_retransmits();
                assert!(
                    after < retransmits / 2.0,
                    "{after} retransmissions after the heal, {retransmits} under the fault"
                );
            },
        );
    }
}

/// iperf3 options for a UDP flow that is slow enough for any host.
const UDP_OPTIONS: [&str; 8] = ["-u", "-b", "8M", "-l", "1000", "-t", "1", "--get-server-output"];

/// Returns the datagrams lost and sent in a UDP run. `change_link` is called only after the run has
/// started, because iperf3 sends its first datagram once and waits for the response.
///
/// The run is repeated if iperf3 did not keep its rate of 100 datagrams per interval. After a stall
/// it sends its whole backlog at once, which overflows queues. It is also repeated if the server
/// was too slow to empty its socket, because iperf3 counts those datagrams as lost on the link.
fn measure_udp_loss(cluster: &NetworkFixture, iperf3: &Path, change_link: impl Fn()) -> (u32, u32) {
    let is_steady = |counts: &[(u32, u32)]| {
        counts.iter().map(|interval| interval.1).sum::<u32>() > 300
            && counts.iter().all(|interval| interval.1 < 200)
    };
    let mut counts = Vec::new();
    for attempt in 0..20 {
        if attempt > 0 {
            heal_links(cluster);
        }
        let overflows = socket_overflows(cluster);
        counts = udp_loss_per_interval(cluster, iperf3, &change_link);
        if is_steady(&counts) && socket_overflows(cluster) == overflows {
            break;
        }
    }
    counts.iter().fold((0, 0), |sum, interval| (sum.0 + interval.0, sum.1 + interval.1))
}

/// Returns how many datagrams reached n2 and were dropped there because their socket was full.
fn socket_overflows(cluster: &NetworkFixture) -> u64 {
    let read = || std::fs::read_to_string("/proc/thread-self/net/snmp").unwrap();
    let snmp = cluster.star.on_node("n2", read);
    let mut rows = snmp.lines().filter(|line| line.starts_with("Udp:")).map(str::split_whitespace);
    let mut counters = rows.next().unwrap().zip(rows.next().unwrap());
    counters.find(|(name, _)| *name == "RcvbufErrors").unwrap().1.parse().unwrap()
}

/// Returns the datagrams lost and sent in each reporting interval of one UDP run.
fn udp_loss_per_interval(
    cluster: &NetworkFixture,
    iperf3: &Path,
    change_link: impl Fn(),
) -> Vec<(u32, u32)> {
    let (_server, lines) = start_server(cluster, iperf3);
    let mut command = client_command(cluster, iperf3, &UDP_OPTIONS);
    command.stdin(Stdio::null()).stdout(Stdio::null());
    let _client = ChildGuard(cluster.star.on_node("n1", || command.spawn().unwrap()));
    let mut intervals = std::iter::from_fn(|| lines.recv_timeout(TIMEOUT).ok())
        .filter_map(|line| parse_loss(&line));
    intervals.next().unwrap();
    change_link();
    // Skip the intervals that may have begun before the link changed. The last line is the total.
    let mut counts: Vec<(u32, u32)> = intervals.skip(4).collect();
    counts.pop();
    counts
}

/// Parses the counts of lost and sent datagrams, such as `12/100`, from a line of iperf3 output.
fn parse_loss(line: &str) -> Option<(u32, u32)> {
    line.split_whitespace().find_map(|word| {
        let (lost, sent) = word.split_once('/')?;
        Some((lost.parse().ok()?, sent.parse().ok()?))
    })
}

#[test]
#[ignore = "needs iperf3"]
fn iperf3_measures_the_configured_datagram_loss() {
    let quality = LinkQuality { loss_ppm: 100_000, ..LinkQuality::default() };
    with_iperf3(
        "iperf::iperf3_measures_the_configured_datagram_loss",
        &quality,
        |cluster, iperf3| {
            assert_eq!(measure_udp_loss(cluster, iperf3, || ()).0, 0, "before the fault");
            let (missing, sent) =
                measure_udp_loss(cluster, iperf3, || degrade_link(cluster, &quality));
            assert!(sent > 300 && fits_binomial(missing, sent, 0.1), "{missing} of {sent}");
            heal_links(cluster);
            let (missing, sent) = measure_udp_loss(cluster, iperf3, || ());
            assert!(sent > 300 && missing == 0, "{missing} of {sent} after the heal");
        },
    );
}

#[test]
#[ignore = "needs iperf3"]
fn iperf3_reports_reordered_datagrams_as_out_of_order() {
    let quality = LinkQuality {
        reorder: Some(ReorderSettings { share_ppm: 100_000, by_us: 10_000 }),
        ..LinkQuality::default()
    };
    with_iperf3(
        "iperf::iperf3_reports_reordered_datagrams_as_out_of_order",
        &quality,
        |cluster, iperf3| {
            // Only the server counts out-of-order datagrams, and it reports them as text.
            let late = || {
                let report = run_iperf3(cluster, iperf3, &UDP_OPTIONS);
                let server_text =
                    report["server_output_text"].as_str().unwrap_or_else(|| panic!("{report}"));
                let line = server_text
                    .lines()
                    .find(|line| line.contains("datagrams received out-of-order"));
                let late = line.map_or(0, |line| {
                    line.split_whitespace().rev().nth(3).unwrap().parse().unwrap()
                });
                [late, number_at(&report, "/end/sum/packets") as u32]
            };
            assert_eq!(late()[0], 0, "before the fault");
            degrade_link(cluster, &quality);
            let [late_now, sent] = late();
            assert!(sent > 500 && late_now > sent / 20, "{late_now} of {sent}");
            heal_links(cluster);
            assert_eq!(late()[0], 0, "after the heal");
        },
    );
}

/// Parses the amount transferred from an interval line of iperf3. Returns `None` for other lines.
fn parse_transferred(line: &str) -> Option<f64> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let at = fields.iter().position(|word| *word == "sec")?;
    fields.get(at + 1)?.parse().ok()
}

#[test]
#[ignore = "needs iperf3"]
fn a_stream_stalls_in_a_cut_and_resumes_after_the_heal() {
    let cut = LinkQuality::cut();
    with_iperf3(
        "iperf::a_stream_stalls_in_a_cut_and_resumes_after_the_heal",
        &cut,
        |cluster, iperf3| {
            let _server = start_server(cluster, iperf3);
            // The client runs until it is interrupted below.
            let mut command =
                client_command(cluster, iperf3, &["-t", "600", "-i", "0.1", "--forceflush"]);
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
            let mut client = ChildGuard(cluster.star.on_node("n1", || command.spawn().unwrap()));
            let output = stream_lines(&mut client.0);
            let mut transferred = std::iter::from_fn(|| output.recv_timeout(TIMEOUT).ok())
                .filter_map(|line| parse_transferred(&line));
            let mut wait_for = |what: &str, fits: fn(f64) -> bool| {
                let seen = transferred
                    .by_ref()
                    .take(usize::try_from(TIMEOUT.as_millis()).unwrap() / 100)
                    .any(fits);
                assert!(seen, "{}: {what}", cluster.network.name());
            };
            wait_for("it moves before the cut", |bytes| bytes > 0.0);
            for _ in 0..2 {
                cluster.apply(&[("n1", "n2", &cut), ("n2", "n1", &cut)]);
                wait_for("it stands still in the cut", |bytes| bytes == 0.0);
                wait_for("and stays so", |bytes| bytes == 0.0);
                let dropped = cluster.network.dropped().unwrap();
                assert!(dropped.is_none_or(|dropped| dropped[&DirectedLink::new("n1", "n2")] > 0));
                heal_links(cluster);
                wait_for("it moves after the heal", |bytes| bytes > 0.0);
            }
            // The client is still running, so the original connection survived the cuts.
            assert!(client.0.try_wait().unwrap().is_none());
            kill(Pid::from_raw(client.0.id().cast_signed()), Signal::SIGINT).unwrap();
        },
    );
}
