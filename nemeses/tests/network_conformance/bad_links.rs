//! Tests of degraded links on every network: each field of a link quality alone, several combined,
//! and each as the fault probes see it.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_nemeses::effect::{
    ConnectionsAwaitingReset, FlowMeasurement, LinkMeter, LinkProber, LinkQualityChange,
    ProbeFlowConfig,
};
use squall_nemeses::link_quality::{
    BurstLoss, DirectedLink, GateSchedule, LinkQuality, RateLimit, ReorderSettings,
};

use super::{FLOW, TIMEOUT, for_each_network, keeps_order};

/// Measures `flow` under `quality` on each network and passes the result to `check`.
/// A network that rejects the quality passes; that is not a skip.
fn check_on_each_network(
    test: &str,
    quality: LinkQuality,
    flow: ProbeFlowConfig,
    check: impl Fn(&FlowMeasurement),
) {
    for_each_network(test, 2, |cluster| {
        if let Some(measured) = cluster.measure_quality(&quality, flow) {
            check(&measured[&DirectedLink::new("n1", "n2")]);
        }
    });
}

/// Returns whether `count` is within five standard deviations of the mean of Binomial(`n`,
/// `share`).
fn fits_binomial(count: u32, n: u32, share: f64) -> bool {
    let (count, n) = (f64::from(count), f64::from(n));
    (count - n * share).abs() <= 5.0 * (n * share * (1.0 - share)).sqrt()
}

#[test]
fn delays_packets_by_the_configured_time() {
    let quality = LinkQuality { delay_us: 50_000, ..LinkQuality::default() };
    check_on_each_network(
        "bad_links::delays_packets_by_the_configured_time",
        quality,
        FLOW,
        |measured| {
            assert_eq!((measured.n_lost(), keeps_order(measured)), (0, true));
            let times = measured.one_way_ns();
            assert!(times[0] >= 50_000_000, "none is early: {}", times[0]);
            println!(
                "measured 50 ms delay: median {} us, p99 {} us",
                measured.median_us().unwrap(),
                times[989] / 1000
            );
        },
    );
}

#[test]
fn jitters_without_reordering() {
    let quality = LinkQuality { delay_us: 30_000, jitter_us: 5_000, ..LinkQuality::default() };
    let flow = ProbeFlowConfig { n: 500, spacing: Duration::from_millis(2), ..FLOW };
    check_on_each_network("bad_links::jitters_without_reordering", quality, flow, |measured| {
        let times = measured.one_way_ns();
        assert_eq!((measured.n_lost(), keeps_order(measured)), (0, true));
        assert!(times[450] - times[50] > 3_000_000, "{} to {}", times[50], times[450]);
        assert!(times[0] >= 15_000_000);
    });
}

/// netem keeps its previous delay distribution table unless it is given a new one.
#[test]
fn jitter_after_a_reorder_on_the_same_link_is_uniform() {
    for_each_network(
        "bad_links::jitter_after_a_reorder_on_the_same_link_is_uniform",
        2,
        |cluster| {
            let reorder = Some(ReorderSettings { share_ppm: 100_000, by_us: 10_000 });
            let jitter =
                LinkQuality { delay_us: 30_000, jitter_us: 5_000, ..LinkQuality::default() };
            let reorder = LinkQuality { reorder, ..LinkQuality::default() };
            if !cluster.supports(&reorder) || !cluster.supports(&jitter) {
                return;
            }
            cluster.apply(&[("n1", "n2", &reorder)]);
            cluster.apply(&[("n1", "n2", &jitter)]);
            // Space the packets so widely that none queues behind its predecessor.
            let flow = ProbeFlowConfig { n: 60, spacing: Duration::from_millis(20), ..FLOW };
            let there = DirectedLink::new("n1", "n2");
            let measured =
                LinkMeter::open(&cluster.star.targets).unwrap().measure([there.clone()], flow);
            let times = measured.unwrap()[&there].one_way_ns();
            println!(
                "measured 30 ms with 5 ms of jitter: {} to {} us",
                times[5] / 1000,
                times[54] / 1000
            );
            assert!(times[5] < 28_000_000, "four in ten are earlier: {times:?}");
        },
    );
}

#[test]
fn the_probes_do_not_confirm_jitter_that_was_not_applied() {
    for_each_network(
        "bad_links::the_probes_do_not_confirm_jitter_that_was_not_applied",
        2,
        |cluster| {
            let late = LinkQuality { delay_us: 200_000, ..LinkQuality::default() };
            // The jitter is so large that a slow host cannot produce it by accident.
            let claimed = LinkQuality { jitter_us: 100_000, ..late.clone() };
            if !cluster.supports(&claimed) {
                return;
            }
            cluster.apply(&[("n1", "n2", &late)]);
            let change = LinkQualityChange { before: LinkQuality::default(), now: claimed };
            let changes = BTreeMap::from([(DirectedLink::new("n1", "n2"), change)]);
            let mut prober = LinkProber::open(&cluster.star.targets).unwrap();
            let bound = Duration::from_millis(500);
            let report = prober
                .verify_changes(&changes, &mut ConnectionsAwaitingReset::default(), bound)
                .unwrap();
            assert!(!report.ok, "{report:?}");

            // Stopping this process delays each in-flight datagram by a different time, which
            // resembles jitter.
            let stall = "sleep 0.18; kill -STOP $PPID; sleep 0.45; kill -CONT $PPID";
            let mut stall = std::process::Command::new("sh").args(["-c", stall]).spawn().unwrap();
            let report = prober
                .verify_changes(&changes, &mut ConnectionsAwaitingReset::default(), bound)
                .unwrap();
            assert!(stall.wait().unwrap().success());
            assert!(!report.ok, "{report:?}");
        },
    );
}

/// In each attempt, a few of the 72 links show no jitter by chance.
#[test]
fn the_probes_see_a_jitter_on_all_links_of_nine_nodes() {
    for_each_network(
        "bad_links::the_probes_see_a_jitter_on_all_links_of_nine_nodes",
        9,
        |cluster| {
            let now =
                LinkQuality { delay_us: 240_000, jitter_us: 60_000, ..LinkQuality::default() };
            if !cluster.supports(&now) {
                return;
            }
            let nodes: Vec<String> = (1..=9).map(|number| format!("n{number}")).collect();
            let pairs = nodes.iter().flat_map(|from| nodes.iter().map(move |to| (from, to)));
            let links: Vec<_> = pairs
                .filter(|(from, to)| from != to)
                .map(|(from, to)| (&**from, &**to, &now))
                .collect();
            cluster.apply(&links);
            let change = LinkQualityChange { before: LinkQuality::default(), now: now.clone() };
            let changes = links
                .iter()
                .map(|(from, to, _)| (DirectedLink::new(*from, *to), change.clone()))
                .collect();
            let mut prober = LinkProber::open(&cluster.star.targets).unwrap();
            let report = prober
                .verify_changes(
                    &changes,
                    &mut ConnectionsAwaitingReset::default(),
                    Duration::from_secs(10),
                )
                .unwrap();
            println!("measured jitter on 72 links: {} tries", report.tries);
            assert!(report.ok && report.links.len() == 72 && report.tries <= 6, "{report:?}");
        },
    );
}

#[test]
fn loses_the_configured_share_of_packets() {
    let quality = LinkQuality { loss_ppm: 100_000, ..LinkQuality::default() };
    let flow = ProbeFlowConfig {
        n: 10_000,
        spacing: Duration::from_micros(20),
        patience: Duration::from_millis(300),
        ..FLOW
    };
    check_on_each_network(
        "bad_links::loses_the_configured_share_of_packets",
        quality,
        flow,
        |measured| {
            println!("measured 10 % loss: {} of 10000", measured.n_lost());
            assert!(fits_binomial(measured.n_lost(), 10_000, 0.1), "{}", measured.n_lost());
        },
    );
}

#[test]
fn loses_in_bursts() {
    let quality = LinkQuality {
        burst: Some(BurstLoss { enter_ppm: 20_000, leave_ppm: 180_000, loss_ppm: 1_000_000 }),
        ..LinkQuality::default()
    };
    let flow = ProbeFlowConfig {
        n: 5000,
        spacing: Duration::from_micros(30),
        patience: Duration::from_millis(300),
        ..FLOW
    };
    check_on_each_network("bad_links::loses_in_bursts", quality, flow, |measured| {
        assert!((300..700).contains(&measured.n_lost()), "{}", measured.n_lost());
        let lost: Vec<u32> = (0..5000)
            .filter(|n| measured.arrivals.iter().all(|arrival| arrival.number != *n))
            .collect();
        let n_bursts = lost.chunk_by(|one, next| one + 1 == *next).count();
        assert!(lost.len() > 3 * n_bursts, "{} in {n_bursts} bursts", lost.len());
    });
}

#[test]
fn duplicates_the_configured_share_of_packets() {
    let quality = LinkQuality { duplicate_ppm: 100_000, ..LinkQuality::default() };
    check_on_each_network(
        "bad_links::duplicates_the_configured_share_of_packets",
        quality,
        FLOW,
        |measured| {
            assert_eq!((measured.n_lost(), keeps_order(measured)), (0, true));
            assert!(
                fits_binomial(measured.n_duplicated(), 1000, 0.1),
                "{}",
                measured.n_duplicated()
            );
        },
    );
}

#[test]
fn reorders_the_configured_share_of_packets() {
    let quality = LinkQuality {
        delay_us: 5_000,
        reorder: Some(ReorderSettings { share_ppm: 100_000, by_us: 20_000 }),
        ..LinkQuality::default()
    };
    check_on_each_network(
        "bad_links::reorders_the_configured_share_of_packets",
        quality,
        FLOW,
        |measured| {
            assert_eq!((measured.n_lost(), measured.n_duplicated()), (0, 0));
            assert!(fits_binomial(measured.n_reordered(), 1000, 0.1), "{}", measured.n_reordered());
            let late = measured.one_way_ns().into_iter().filter(|time| *time >= 25_000_000).count();
            assert!(
                late >= measured.n_reordered() as usize && measured.one_way_ns()[0] >= 5_000_000,
                "{late}"
            );
        },
    );
}

#[test]
fn corruption_that_breaks_the_checksum_appears_as_loss() {
    let wire = LinkQuality { corrupt_ppm: 200_000, ..LinkQuality::default() };
    check_on_each_network(
        "bad_links::corruption_that_breaks_the_checksum_appears_as_loss",
        wire,
        FLOW,
        |measured| {
            assert_eq!(measured.n_damaged, 0);
            assert!(fits_binomial(measured.n_lost(), 1000, 0.2), "{}", measured.n_lost());
        },
    );
}

#[test]
fn corruption_with_a_valid_checksum_reaches_the_program() {
    let forgery = LinkQuality { corrupt_past_checksum_ppm: 200_000, ..LinkQuality::default() };
    check_on_each_network(
        "bad_links::corruption_with_a_valid_checksum_reaches_the_program",
        forgery,
        FLOW,
        |measured| {
            assert_eq!(measured.n_lost(), 0);
            assert!(fits_binomial(measured.n_damaged, 1000, 0.2), "{}", measured.n_damaged);
        },
    );
}

#[test]
fn a_rate_limit_paces_the_packets() {
    let quality = LinkQuality {
        rate: Some(RateLimit { kbit_per_s: 10_000, queue_us: 500_000 }),
        ..LinkQuality::default()
    };
    let flow = ProbeFlowConfig { n: 200, bytes: 1500, spacing: Duration::ZERO, ..FLOW };
    check_on_each_network("bad_links::a_rate_limit_paces_the_packets", quality, flow, |measured| {
        println!("measured 10 Mbit/s: {} kbit/s", measured.kbit_per_s(1500).unwrap());
        assert_eq!(measured.n_lost(), 0);
        // Each 1500-byte packet takes 1.2 ms, except the first, because the token bucket starts
        // full.
        for arrival in &measured.arrivals {
            let took_ns = arrival.arrived_ns - measured.sent_ns[0];
            assert!(took_ns >= u64::from(arrival.number) * 1_200_000, "{arrival:?}");
        }
    });
}

#[test]
fn a_black_hole_swallows_large_packets_only() {
    let quality = LinkQuality { mtu: Some(1200), ..LinkQuality::default() };
    for (bytes, passes) in [(1201, false), (1200, true)] {
        let flow = ProbeFlowConfig {
            n: 20,
            bytes,
            patience: Duration::from_millis(if passes { 10_000 } else { 50 }),
            ..FLOW
        };
        check_on_each_network(
            "bad_links::a_black_hole_swallows_large_packets_only",
            quality.clone(),
            flow,
            |measured| {
                assert_eq!(measured.n_lost(), if passes { 0 } else { 20 });
            },
        );
    }
}

#[test]
fn changing_one_link_keeps_the_in_flight_packets_of_the_others() {
    for_each_network(
        "bad_links::changing_one_link_keeps_the_in_flight_packets_of_the_others",
        3,
        |cluster| {
            let slow = |delay_us| LinkQuality { delay_us, ..LinkQuality::default() };
            if !cluster.supports(&slow(300_000)) {
                return;
            }
            let (there, other) = (DirectedLink::new("n1", "n2"), DirectedLink::new("n3", "n2"));
            cluster.apply(&[("n1", "n2", &slow(300_000))]);
            let mut meter = LinkMeter::open(&cluster.star.targets).unwrap();
            let flow = ProbeFlowConfig { n: 20, spacing: Duration::from_millis(20), ..FLOW };
            // The change is concurrent with the flow, while its delayed packets are in flight.
            let measured = std::thread::scope(|scope| {
                scope.spawn(|| {
                    cluster.apply(&[("n1", "n2", &slow(300_000)), ("n3", "n2", &slow(100_000))])
                });
                meter.measure([there.clone()], flow).unwrap()
            });
            assert_eq!((measured[&there].n_lost(), keeps_order(&measured[&there])), (0, true));
            assert!(measured[&there].one_way_ns()[0] >= 300_000_000);
            let measured = meter.measure([there.clone(), other.clone()], flow).unwrap();
            let fastest = [&there, &other].map(|pair| measured[pair].one_way_ns()[0] / 100_000_000);
            assert_eq!(fastest, [3, 1]);
        },
    );
}

#[test]
fn a_flapping_link_alternately_drops_and_delivers() {
    let quality = LinkQuality {
        flap: Some(GateSchedule { first_us: 0, closed_us: 200_000, open_us: 200_000 }),
        ..LinkQuality::default()
    };
    let flow = ProbeFlowConfig { n: 800, spacing: Duration::from_millis(1), ..FLOW };
    check_on_each_network(
        "bad_links::a_flapping_link_alternately_drops_and_delivers",
        quality,
        flow,
        |measured| {
            assert!(measured.longest_silence_us() >= 150_000, "{}", measured.longest_silence_us());
            assert!(measured.n_arrived() > 100, "{}", measured.n_arrived());
        },
    );
}

#[test]
fn loss_jitter_and_a_rate_limit_combine_and_keep_the_order() {
    let quality = LinkQuality {
        delay_us: 20_000,
        jitter_us: 2_000,
        loss_ppm: 100_000,
        burst: Some(BurstLoss { enter_ppm: 50_000, leave_ppm: 450_000, loss_ppm: 500_000 }),
        rate: Some(RateLimit { kbit_per_s: 8_000, queue_us: 500_000 }),
        ..LinkQuality::default()
    };
    let share = f64::from(quality.mean_loss_ppm()) / 1e6;
    let flow = ProbeFlowConfig { n: 2000, spacing: Duration::from_micros(500), ..FLOW };
    check_on_each_network(
        "bad_links::loss_jitter_and_a_rate_limit_combine_and_keep_the_order",
        quality,
        flow,
        move |measured| {
            // Loss bursts of about two packets increase the variance, so the tolerance is wider.
            let (lost, mean) = (f64::from(measured.n_lost()), 2000.0 * share);
            assert!((lost - mean).abs() < 8.0 * (mean * (1.0 - share)).sqrt(), "{lost} of {mean}");
            assert!(keeps_order(measured), "{}", measured.n_reordered());
            assert!(measured.one_way_ns()[0] >= 10_000_000);
        },
    );
}

/// Returns one link quality of each kind, with values like those that faults request.
fn sample_qualities() -> Vec<LinkQuality> {
    let gate = GateSchedule { first_us: 0, closed_us: 200_000, open_us: 100_000 };
    let texts = [
        r#"{"delay_us":60000,"jitter_us":6000}"#,
        r#"{"loss_ppm":200000}"#,
        r#"{"burst":{"enter_ppm":50000,"leave_ppm":250000,"loss_ppm":1000000}}"#,
        r#"{"reorder":{"share_ppm":100000,"by_us":10000}}"#,
        r#"{"duplicate_ppm":200000}"#,
        r#"{"corrupt_ppm":200000}"#,
        r#"{"rate":{"kbit_per_s":1000,"queue_us":500000}}"#,
        r#"{"mtu":1000}"#,
        r#"{"resets":1}"#,
        r#"{"refuse":true}"#,
        r#"{"cut_ports":[7001,7002]}"#,
    ];
    let gates = [
        LinkQuality { flap: Some(gate), ..LinkQuality::default() },
        LinkQuality { stall: Some(gate), ..LinkQuality::default() },
    ];
    texts.map(|text| serde_json::from_str(text).unwrap()).into_iter().chain(gates).collect()
}

// Each check waits for its probes, so three tests share the qualities.
#[test]
fn delay_and_loss_are_confirmed_and_healed() {
    confirm_injection_and_heal(
        "bad_links::delay_and_loss_are_confirmed_and_healed",
        &sample_qualities()[..3],
    );
}

#[test]
fn changed_and_paced_packets_are_confirmed_and_healed() {
    confirm_injection_and_heal(
        "bad_links::changed_and_paced_packets_are_confirmed_and_healed",
        &sample_qualities()[3..8],
    );
}

#[test]
fn blocked_connections_are_confirmed_and_healed() {
    confirm_injection_and_heal(
        "bad_links::blocked_connections_are_confirmed_and_healed",
        &sample_qualities()[8..],
    );
}

fn confirm_injection_and_heal(test: &str, qualities: &[LinkQuality]) {
    for_each_network(test, 2, |cluster| {
        let (there, back) = (DirectedLink::new("n1", "n2"), DirectedLink::new("n2", "n1"));
        let mut prober = LinkProber::open(&cluster.star.targets).unwrap();
        for quality in qualities {
            let degraded: BTreeMap<DirectedLink, LinkQuality> =
                [&there, &back].map(|pair| (pair.clone(), quality.clone())).into();
            if cluster.network.refuses(&there, quality).is_some() {
                assert!(cluster.network.apply(&degraded).is_err());
                continue;
            }
            let healthy = LinkQuality::default();
            for (links, before, now) in
                [(degraded.clone(), &healthy, quality), (BTreeMap::new(), quality, &healthy)]
            {
                let change = LinkQualityChange { before: before.clone(), now: now.clone() };
                let changes = degraded.keys().map(|pair| (pair.clone(), change.clone())).collect();
                let mut prepared = prober.prepare(&changes).unwrap();
                cluster.network.apply(&links).unwrap();
                let report = prober.verify_changes(&changes, &mut prepared, TIMEOUT).unwrap();
                assert!(report.ok, "{}: {change:?}: {report:?}", cluster.network.name());
            }
        }
    });
}
