//! Tests link faults with ping (iputils). The requests cross a degraded link, the replies a healthy
//! one.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::Command;

use squall_nemeses::link::{Quality, Reorder};

use self::Until::{AllAnswered, LaterAnswered, Silence};
use crate::support::program::{BOUND, Running, find};
use crate::support::requirements::missing;
use crate::support::wired::{Wired, each_network};
use crate::{is_binomial, said};

/// Enough pings to measure a probability. They are 2 ms apart, ping's unprivileged minimum.
const MANY: u32 = 300;
const FEW: u32 = 20;

/// The event that ends a measurement of the first `n` pings. By itself, ping waits only two round
/// trips for its last answers, and a busy machine delivers them later than that.
#[derive(Clone, Copy)]
enum Until {
    /// Each of the `n` pings is answered, and a later one too.
    AllAnswered,
    /// A later ping is answered. On a link that keeps the order, the unanswered ones are then lost.
    LaterAnswered,
    /// The `n` pings are sent, and a second has passed without a reply.
    Silence,
}

/// Parsed output of ping for its first `sent` requests.
#[derive(Debug)]
struct Pinged {
    sent: u32,
    received: u32,
    duplicates: u32,
    /// Sequence numbers of the replies in order of arrival, including duplicates.
    order: Vec<u32>,
    /// Round-trip times of the replies, in order of arrival.
    times_ms: Vec<f64>,
    text: String,
}

impl Pinged {
    /// Returns whether every reply arrived exactly once and in order.
    fn is_whole(&self) -> bool {
        self.order.iter().copied().eq(1..=self.sent)
    }

    fn fastest_ms(&self) -> f64 {
        self.times_ms.iter().copied().fold(f64::INFINITY, f64::min)
    }

    fn lost(&self) -> u32 {
        self.sent - self.received
    }
}

fn ping(wired: &Wired, n: u32, options: &[&str], until: Until) -> Pinged {
    let mut command = Command::new("ping");
    command.args(["-n", "-i", "0.002"]).args(options).arg(wired.star.address("n2").to_string());
    if let Silence = until {
        let text = wired.star.at("n1", || said(command.args(["-W", "1", "-c", &n.to_string()])));
        assert!(text.contains(&format!("{n} packets transmitted")), "{text}");
        return parse(text, n);
    }
    // The deadline makes ping exit if the stop condition is never met.
    command.args(["-w", &BOUND.as_secs().to_string()]).env("LC_ALL", "C");
    let (output, writer) = std::io::pipe().unwrap();
    command.stdout(writer.try_clone().unwrap()).stderr(writer);
    let _ping = Running(wired.star.at("n1", move || command.spawn().unwrap()));
    let (mut text, mut answered) = (String::new(), BTreeSet::new());
    for line in BufReader::new(output).lines().map(Result::unwrap) {
        answered.extend(answer(&line).map(|(number, _)| number));
        text.extend([&line, "\n"]);
        let is_complete =
            matches!(until, LaterAnswered) || (1..=n).all(|it| answered.contains(&it));
        if is_complete && answered.last() > Some(&n) {
            return parse(text, n);
        }
    }
    panic!("answers are missing after {BOUND:?}: {text}");
}

/// Parses the sequence number and the round-trip time in ms, if `line` reports a reply.
fn answer(line: &str) -> Option<(u32, f64)> {
    let after = |mark: &str| line.split_once(mark).unwrap().1.split(' ').next().unwrap();
    let parse = || (after("icmp_seq=").parse().unwrap(), after("time=").parse().unwrap());
    line.contains("bytes from").then(parse)
}

fn parse(text: String, sent: u32) -> Pinged {
    let lines = || text.lines().filter(|line| answer(line).is_some_and(|it| it.0 <= sent));
    let (order, times_ms): (Vec<u32>, _) = lines().filter_map(answer).unzip();
    let duplicates = lines().filter(|line| line.contains("(DUP!)")).count() as u32;
    let received = BTreeSet::from_iter(&order).len() as u32;
    Pinged { sent, received, duplicates, order, times_ms, text }
}

/// Pings n2 from n1 before, during and after `quality` applies, on each network that supports it.
/// `check_effect` receives the report from during the fault.
fn check(
    test: &str,
    quality: &Quality,
    (n, until): (u32, Until),
    options: &[&str],
    bites: impl Fn(&Pinged),
) {
    each_network(test, 2, |wired| {
        if let Err(why) = find("ping", "iputils-ping") {
            return missing(test, &why);
        }
        if !wired.takes(quality) {
            return;
        }
        let well = |when: &str| {
            let pinged = ping(wired, FEW, options, AllAnswered);
            assert!(pinged.is_whole() && pinged.fastest_ms() < 20.0, "{when}: {}", pinged.text);
        };
        well("before the fault");
        wired.apply(&[("n1", "n2", quality)]);
        bites(&ping(wired, n, options, until));
        wired.apply(&[]);
        well("after the heal");
    });
}

#[test]
fn shows_what_ping_said() {
    let text = "1008 bytes from 10.9.0.2: icmp_seq=2 ttl=64 time=0.030 ms\n\
        1008 bytes from 10.9.0.2: icmp_seq=1 ttl=64 time=12.5 ms\n\
        1008 bytes from 10.9.0.2: icmp_seq=1 ttl=64 time=12.6 ms (DUP!)\n\
        1008 bytes from 10.9.0.2: icmp_seq=5 ttl=64 time=0.040 ms\n";
    let pinged = parse(text.into(), 4);
    assert_eq!((pinged.sent, pinged.received, pinged.duplicates), (4, 2, 1));
    assert_eq!(pinged.order, [2, 1, 1]);
    assert_eq!(pinged.times_ms, [0.03, 12.5, 12.6]);
    assert!(!pinged.is_whole() && pinged.lost() == 2);
}

#[test]
#[ignore = "needs ping"]
fn a_delay_is_in_every_time_that_ping_takes() {
    let quality = Quality { delay_us: 40_000, ..Quality::default() };
    check(
        "ping::a_delay_is_in_every_time_that_ping_takes",
        &quality,
        (FEW, AllAnswered),
        &[],
        |pinged| {
            assert!(pinged.is_whole() && pinged.fastest_ms() >= 40.0, "{}", pinged.text);
        },
    );
}

#[test]
#[ignore = "needs ping"]
fn loss_is_what_ping_counts_as_loss() {
    let quality = Quality { loss_ppm: 200_000, ..Quality::default() };
    check(
        "ping::loss_is_what_ping_counts_as_loss",
        &quality,
        (MANY, LaterAnswered),
        &[],
        |pinged| {
            assert!(
                is_binomial(pinged.lost(), MANY, 0.2) && pinged.duplicates == 0,
                "{}",
                pinged.text
            );
        },
    );
}

#[test]
#[ignore = "needs ping"]
fn duplicates_are_what_ping_counts_as_duplicates() {
    let quality = Quality { duplicate_ppm: 200_000, ..Quality::default() };
    check(
        "ping::duplicates_are_what_ping_counts_as_duplicates",
        &quality,
        (MANY, AllAnswered),
        &[],
        |pinged| {
            assert!(
                is_binomial(pinged.duplicates, MANY, 0.2) && pinged.lost() == 0,
                "{}",
                pinged.text
            );
        },
    );
}

#[test]
#[ignore = "needs ping"]
fn reordered_answers_come_late_and_after_others() {
    let quality = Quality {
        reorder: Some(Reorder { share_ppm: 200_000, by_us: 30_000 }),
        ..Quality::default()
    };
    check(
        "ping::reordered_answers_come_late_and_after_others",
        &quality,
        (MANY, AllAnswered),
        &[],
        |pinged| {
            let late = pinged.times_ms.iter().filter(|time| **time >= 30.0).count();
            assert!(
                late > 20 && !pinged.order.is_sorted() && pinged.lost() == 0,
                "{}",
                pinged.text
            );
        },
    );
}

#[test]
#[ignore = "needs ping"]
fn what_is_damaged_on_the_wire_is_lost_to_ping() {
    let quality = Quality { corrupt_ppm: 200_000, ..Quality::default() };
    check(
        "ping::what_is_damaged_on_the_wire_is_lost_to_ping",
        &quality,
        (MANY, LaterAnswered),
        &[],
        |pinged| {
            let is_unharmed = !pinged.text.contains("wrong data");
            assert!(is_binomial(pinged.lost(), MANY, 0.2) && is_unharmed, "{}", pinged.text);
        },
    );
}

#[test]
#[ignore = "needs ping"]
fn a_forged_answer_is_wrong_data_to_ping() {
    let quality = Quality { corrupt_past_checksum_ppm: 1_000_000, ..Quality::default() };
    let large = ["-s", "1400"];
    check(
        "ping::a_forged_answer_is_wrong_data_to_ping",
        &quality,
        (FEW, AllAnswered),
        &large,
        |pinged| {
            // The flipped bit may fall in ping's 16-byte timestamp, which ping does not compare.
            let wrong = pinged.text.matches("wrong data byte").count();
            assert!(wrong >= 15 && pinged.lost() == 0, "{}", pinged.text);
        },
    );
}

#[test]
#[ignore = "needs ping"]
fn a_cut_of_either_way_takes_every_answer() {
    const NAME: &str = "ping::a_cut_of_either_way_takes_every_answer";
    each_network(NAME, 3, |wired| {
        if let Err(why) = find("ping", "iputils-ping") {
            return missing(NAME, &why);
        }
        let cut = Quality::cut();
        for links in [[("n1", "n2", &cut)], [("n2", "n1", &cut)]] {
            assert!(ping(wired, FEW, &[], AllAnswered).is_whole());
            wired.apply(&links);
            let pinged = ping(wired, FEW, &[], Silence);
            assert!(pinged.received == 0 && !pinged.text.contains("nreachable"), "{}", pinged.text);
            wired.apply(&[]);
        }
        // Cuts of the links from n3 do not affect pings from n1 to n2.
        wired.apply(&[("n3", "n2", &cut), ("n3", "n1", &cut)]);
        assert!(ping(wired, FEW, &[], AllAnswered).is_whole());
    });
}

#[test]
#[ignore = "needs ping"]
fn a_black_hole_swallows_large_pings_in_silence() {
    let quality = Quality { mtu: Some(1200), ..Quality::default() };
    const NAME: &str = "ping::a_black_hole_swallows_large_pings_in_silence";
    // The headers add 28 bytes. The last ping is sent in two fragments, and the first is too large.
    for (options, passes) in [
        (&["-M", "do", "-s", "1172"][..], true),
        (&["-M", "do", "-s", "1173"], false),
        (&["-s", "2000"], false),
    ] {
        check(
            NAME,
            &quality,
            (FEW, if passes { AllAnswered } else { Silence }),
            options,
            |pinged| {
                assert!(
                    if passes { pinged.is_whole() } else { pinged.received == 0 },
                    "{}",
                    pinged.text
                );
                assert!(
                    !pinged.text.contains("needed") && !pinged.text.contains("too long"),
                    "{}",
                    pinged.text
                );
            },
        );
    }
}
