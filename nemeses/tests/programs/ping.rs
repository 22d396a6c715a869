//! Tests link faults with ping (iputils). The requests cross a degraded link, the replies a healthy
//! one.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::Command;

use squall_nemeses::link_quality::{LinkQuality, ReorderSettings};

use self::PingStopCondition::{AllAnswered, LaterAnswered, Silence};
use crate::support::program::{ChildGuard, TIMEOUT, find_program};
use crate::support::requirements::report_missing;
use crate::support::wired::{NetworkFixture, for_each_network};
use crate::{combined_output, fits_binomial};

/// Enough pings to measure a probability. They are 2 ms apart, ping's unprivileged minimum.
const MANY_PINGS: u32 = 300;
const FEW_PINGS: u32 = 20;

/// The event that ends a measurement of the first `n` pings. By itself, ping waits only two round
/// trips for its last answers, and a busy machine delivers them later than that.
#[derive(Clone, Copy)]
enum PingStopCondition {
    /// Each of the `n` pings is answered, and a later one too.
    AllAnswered,
    /// A later ping is answered. On a link that keeps the order, the unanswered ones are then lost.
    LaterAnswered,
    /// The `n` pings are sent, and a second has passed without a reply.
    Silence,
}

/// Parsed output of ping for its first `sent` requests.
#[derive(Debug)]
struct PingReport {
    sent: u32,
    received: u32,
    duplicates: u32,
    /// Sequence numbers of the replies in order of arrival, including duplicates.
    order: Vec<u32>,
    /// Round-trip times of the replies, in order of arrival.
    times_ms: Vec<f64>,
    text: String,
}

impl PingReport {
    /// Returns whether every reply arrived exactly once and in order.
    fn is_complete_and_ordered(&self) -> bool {
        self.order.iter().copied().eq(1..=self.sent)
    }

    fn fastest_ms(&self) -> f64 {
        self.times_ms.iter().copied().fold(f64::INFINITY, f64::min)
    }

    fn n_lost(&self) -> u32 {
        self.sent - self.received
    }
}

fn ping(
    cluster: &NetworkFixture,
    n: u32,
    options: &[&str],
    until: PingStopCondition,
) -> PingReport {
    let mut command = Command::new("ping");
    command.args(["-n", "-i", "0.002"]).args(options).arg(cluster.star.address("n2").to_string());
    if let Silence = until {
        let text = cluster
            .star
            .on_node("n1", || combined_output(command.args(["-W", "1", "-c", &n.to_string()])));
        assert!(text.contains(&format!("{n} packets transmitted")), "{text}");
        return parse_report(text, n);
    }
    // The deadline makes ping exit if the stop condition is never met.
    command.args(["-w", &TIMEOUT.as_secs().to_string()]).env("LC_ALL", "C");
    let (output, writer) = std::io::pipe().unwrap();
    command.stdout(writer.try_clone().unwrap()).stderr(writer);
    let _ping = ChildGuard(cluster.star.on_node("n1", move || command.spawn().unwrap()));
    let (mut text, mut answered) = (String::new(), BTreeSet::new());
    for line in BufReader::new(output).lines().map(Result::unwrap) {
        answered.extend(parse_reply(&line).map(|(number, _)| number));
        text.extend([&line, "\n"]);
        let is_complete =
            matches!(until, LaterAnswered) || (1..=n).all(|it| answered.contains(&it));
        if is_complete && answered.last() > Some(&n) {
            return parse_report(text, n);
        }
    }
    panic!("answers are missing after {TIMEOUT:?}: {text}");
}

/// Parses the sequence number and the round-trip time in ms, if `line` reports a reply.
fn parse_reply(line: &str) -> Option<(u32, f64)> {
    let after = |prefix: &str| line.split_once(prefix).unwrap().1.split(' ').next().unwrap();
    let parse = || (after("icmp_seq=").parse().unwrap(), after("time=").parse().unwrap());
    line.contains("bytes from").then(parse)
}

fn parse_report(text: String, sent: u32) -> PingReport {
    let lines = || text.lines().filter(|line| parse_reply(line).is_some_and(|it| it.0 <= sent));
    let (order, times_ms): (Vec<u32>, _) = lines().filter_map(parse_reply).unzip();
    let duplicates = lines().filter(|line| line.contains("(DUP!)")).count() as u32;
    let received = BTreeSet::from_iter(&order).len() as u32;
    PingReport { sent, received, duplicates, order, times_ms, text }
}

/// Pings n2 from n1 before, during and after `quality` applies, on each network that supports it.
/// `check_effect` receives the report from during the fault.
fn check_with_ping(
    test: &str,
    quality: &LinkQuality,
    (n, until): (u32, PingStopCondition),
    options: &[&str],
    check_effect: impl Fn(&PingReport),
) {
    for_each_network(test, 2, |cluster| {
        if let Err(why) = find_program("ping", "iputils-ping") {
            return report_missing(test, &why);
        }
        if !cluster.supports(quality) {
            return;
        }
        let check_healthy = |when: &str| {
            let report = ping(cluster, FEW_PINGS, options, AllAnswered);
            assert!(
                report.is_complete_and_ordered() && report.fastest_ms() < 20.0,
                "{when}: {}",
                report.text
            );
        };
        check_healthy("before the fault");
        cluster.apply(&[("n1", "n2", quality)]);
        check_effect(&ping(cluster, n, options, until));
        cluster.apply(&[]);
        check_healthy("after the heal");
    });
}

#[test]
fn parses_the_output_of_ping() {
    let text = "1008 bytes from 10.9.0.2: icmp_seq=2 ttl=64 time=0.030 ms\n\
        1008 bytes from 10.9.0.2: icmp_seq=1 ttl=64 time=12.5 ms\n\
        1008 bytes from 10.9.0.2: icmp_seq=1 ttl=64 time=12.6 ms (DUP!)\n\
        1008 bytes from 10.9.0.2: icmp_seq=5 ttl=64 time=0.040 ms\n";
    let report = parse_report(text.into(), 4);
    assert_eq!((report.sent, report.received, report.duplicates), (4, 2, 1));
    assert_eq!(report.order, [2, 1, 1]);
    assert_eq!(report.times_ms, [0.03, 12.5, 12.6]);
    assert!(!report.is_complete_and_ordered() && report.n_lost() == 2);
}

#[test]
#[ignore = "needs ping"]
fn a_delay_adds_to_every_round_trip_time() {
    let quality = LinkQuality { delay_us: 40_000, ..LinkQuality::default() };
    check_with_ping(
        "ping::a_delay_adds_to_every_round_trip_time",
        &quality,
        (FEW_PINGS, AllAnswered),
        &[],
        |report| {
            assert!(
                report.is_complete_and_ordered() && report.fastest_ms() >= 40.0,
                "{}",
                report.text
            );
        },
    );
}

#[test]
#[ignore = "needs ping"]
fn loss_is_what_ping_counts_as_loss() {
    let quality = LinkQuality { loss_ppm: 200_000, ..LinkQuality::default() };
    check_with_ping(
        "ping::loss_is_what_ping_counts_as_loss",
        &quality,
        (MANY_PINGS, LaterAnswered),
        &[],
        |report| {
            assert!(
                fits_binomial(report.n_lost(), MANY_PINGS, 0.2) && report.duplicates == 0,
                "{}",
                report.text
            );
        },
    );
}

#[test]
#[ignore = "needs ping"]
fn duplicates_are_what_ping_counts_as_duplicates() {
    let quality = LinkQuality { duplicate_ppm: 200_000, ..LinkQuality::default() };
    check_with_ping(
        "ping::duplicates_are_what_ping_counts_as_duplicates",
        &quality,
        (MANY_PINGS, AllAnswered),
        &[],
        |report| {
            assert!(
                fits_binomial(report.duplicates, MANY_PINGS, 0.2) && report.n_lost() == 0,
                "{}",
                report.text
            );
        },
    );
}

#[test]
#[ignore = "needs ping"]
fn reordered_answers_come_late_and_after_others() {
    let quality = LinkQuality {
        reorder: Some(ReorderSettings { share_ppm: 200_000, by_us: 30_000 }),
        ..LinkQuality::default()
    };
    check_with_ping(
        "ping::reordered_answers_come_late_and_after_others",
        &quality,
        (MANY_PINGS, AllAnswered),
        &[],
        |report| {
            let late = report.times_ms.iter().filter(|time| **time >= 30.0).count();
            assert!(
                late > 20 && !report.order.is_sorted() && report.n_lost() == 0,
                "{}",
                report.text
            );
        },
    );
}

#[test]
#[ignore = "needs ping"]
fn ping_counts_corrupted_packets_as_lost() {
    let quality = LinkQuality { corrupt_ppm: 200_000, ..LinkQuality::default() };
    check_with_ping(
        "ping::ping_counts_corrupted_packets_as_lost",
        &quality,
        (MANY_PINGS, LaterAnswered),
        &[],
        |report| {
            let is_unharmed = !report.text.contains("wrong data");
            assert!(
                fits_binomial(report.n_lost(), MANY_PINGS, 0.2) && is_unharmed,
                "{}",
                report.text
            );
        },
    );
}

#[test]
#[ignore = "needs ping"]
fn ping_reports_a_forged_payload_as_wrong_data() {
    let quality = LinkQuality { corrupt_past_checksum_ppm: 1_000_000, ..LinkQuality::default() };
    let large = ["-s", "1400"];
    check_with_ping(
        "ping::ping_reports_a_forged_payload_as_wrong_data",
        &quality,
        (FEW_PINGS, AllAnswered),
        &large,
        |report| {
            // The flipped bit may fall in ping's 16-byte timestamp, which ping does not compare.
            let wrong = report.text.matches("wrong data byte").count();
            assert!(wrong >= 15 && report.n_lost() == 0, "{}", report.text);
        },
    );
}

#[test]
#[ignore = "needs ping"]
fn a_cut_in_either_direction_loses_every_reply() {
    const NAME: &str = "ping::a_cut_in_either_direction_loses_every_reply";
    for_each_network(NAME, 3, |cluster| {
        if let Err(why) = find_program("ping", "iputils-ping") {
            return report_missing(NAME, &why);
        }
        let cut = LinkQuality::cut();
        for links in [[("n1", "n2", &cut)], [("n2", "n1", &cut)]] {
            assert!(ping(cluster, FEW_PINGS, &[], AllAnswered).is_complete_and_ordered());
            cluster.apply(&links);
            let report = ping(cluster, FEW_PINGS, &[], Silence);
            assert!(report.received == 0 && !report.text.contains("nreachable"), "{}", report.text);
            cluster.apply(&[]);
        }
        // Cuts of the links from n3 do not affect pings from n1 to n2.
        cluster.apply(&[("n3", "n2", &cut), ("n3", "n1", &cut)]);
        assert!(ping(cluster, FEW_PINGS, &[], AllAnswered).is_complete_and_ordered());
    });
}

#[test]
#[ignore = "needs ping"]
fn a_black_hole_swallows_large_pings_in_silence() {
    let quality = LinkQuality { mtu: Some(1200), ..LinkQuality::default() };
    const NAME: &str = "ping::a_black_hole_swallows_large_pings_in_silence";
    // The headers add 28 bytes. The last ping is sent in two fragments, and the first is too large.
    for (options, passes) in [
        (&["-M", "do", "-s", "1172"][..], true),
        (&["-M", "do", "-s", "1173"], false),
        (&["-s", "2000"], false),
    ] {
        check_with_ping(
            NAME,
            &quality,
            (FEW_PINGS, if passes { AllAnswered } else { Silence }),
            options,
            |report| {
                assert!(
                    if passes { report.is_complete_and_ordered() } else { report.received == 0 },
                    "{}",
                    report.text
                );
                assert!(
                    !report.text.contains("needed") && !report.text.contains("too long"),
                    "{}",
                    report.text
                );
            },
        );
    }
}
