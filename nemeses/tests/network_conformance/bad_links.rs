//! Tests of degraded links on every network: each field of a link quality alone, several combined,
//! and each as the fault probes see it.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_nemeses::effect::{Flow, LinkProber, Meter, Prepared, Seen, Turn};
use squall_nemeses::link::{Burst, Gate, Pair, Quality, Rate, Reorder};

use super::{BOUND, FLOW, each_network, keeps_order};

/// Measures `flow` under `quality` on each network and passes the result to `check`.
/// A network that rejects the quality passes; that is not a skip.
fn each_link(test: &str, quality: Quality, flow: Flow, check: impl Fn(&Seen)) {
    each_network(test, 2, |wired| {
        if let Some(seen) = wired.seen(&quality, flow) {
            check(&seen[&Pair::new("n1", "n2")]);
        }
    });
}

/// Returns whether `count` is within five standard deviations of the mean of Binomial(`n`,
/// `share`).
fn is_binomial(count: u32, n: u32, share: f64) -> bool {
    let (count, n) = (f64::from(count), f64::from(n));
    (count - n * share).abs() <= 5.0 * (n * share * (1.0 - share)).sqrt()
}

#[test]
fn delays_as_long_as_asked() {
    let quality = Quality { delay_us: 50_000, ..Quality::default() };
    each_link("bad_links::delays_as_long_as_asked", quality, FLOW, |seen| {
        assert_eq!((seen.lost(), keeps_order(seen)), (0, true));
        let times = seen.one_way_ns();
        assert!(times[0] >= 50_000_000, "none is early: {}", times[0]);
        println!(
            "measured 50 ms delay: median {} us, p99 {} us",
            seen.median_us().unwrap(),
            times[989] / 1000
        );
    });
}

#[test]
fn jitters_without_reordering() {
    let quality = Quality { delay_us: 30_000, jitter_us: 5_000, ..Quality::default() };
    let flow = Flow { n: 500, spacing: Duration::from_millis(2), ..FLOW };
    each_link("bad_links::jitters_without_reordering", quality, flow, |seen| {
        let times = seen.one_way_ns();
        assert_eq!((seen.lost(), keeps_order(seen)), (0, true));
        assert!(times[450] - times[50] > 3_000_000, "{} to {}", times[50], times[450]);
        assert!(times[0] >= 15_000_000);
    });
}

/// netem keeps its previous delay distribution table unless it is given a new one.
#[test]
fn jitter_after_a_reorder_on_the_same_link_is_even() {
    each_network("bad_links::jitter_after_a_reorder_on_the_same_link_is_even", 2, |wired| {
        let reorder = Some(Reorder { share_ppm: 100_000, by_us: 10_000 });
        let jitter = Quality { delay_us: 30_000, jitter_us: 5_000, ..Quality::default() };
        let reorder = Quality { reorder, ..Quality::default() };
        if !wired.takes(&reorder) || !wired.takes(&jitter) {
            return;
        }
        wired.apply(&[("n1", "n2", &reorder)]);
        wired.apply(&[("n1", "n2", &jitter)]);
        // Space the packets so widely that none queues behind its predecessor.
        let flow = Flow { n: 60, spacing: Duration::from_millis(20), ..FLOW };
        let there = Pair::new("n1", "n2");
        let seen = Meter::open(&wired.star.targets).unwrap().measure([there.clone()], flow);
        let times = seen.unwrap()[&there].one_way_ns();
        println!(
            "measured 30 ms with 5 ms of jitter: {} to {} us",
            times[5] / 1000,
            times[54] / 1000
        );
        assert!(times[5] < 28_000_000, "four in ten are earlier: {times:?}");
    });
}

#[test]
fn the_probes_miss_a_jitter_that_is_not_there() {
    each_network("bad_links::the_probes_miss_a_jitter_that_is_not_there", 2, |wired| {
        let late = Quality { delay_us: 200_000, ..Quality::default() };
        // The jitter is so large that a slow host cannot produce it by accident.
        let asked = Quality { jitter_us: 100_000, ..late.clone() };
        if !wired.takes(&asked) {
            return;
        }
        wired.apply(&[("n1", "n2", &late)]);
        let turn = Turn { before: Quality::default(), now: asked };
        let turns = BTreeMap::from([(Pair::new("n1", "n2"), turn)]);
        let mut prober = LinkProber::open(&wired.star.targets).unwrap();
        let bound = Duration::from_millis(500);
        let report = prober.prove(&turns, &mut Prepared::default(), bound).unwrap();
        assert!(!report.ok, "{report:?}");

        // Stopping this process delays each in-flight datagram by a different time, which resembles
        // jitter.
        let stall = "sleep 0.18; kill -STOP $PPID; sleep 0.45; kill -CONT $PPID";
        let mut stall = std::process::Command::new("sh").args(["-c", stall]).spawn().unwrap();
        let report = prober.prove(&turns, &mut Prepared::default(), bound).unwrap();
        assert!(stall.wait().unwrap().success());
        assert!(!report.ok, "{report:?}");
    });
}

/// In each attempt, a few of the 72 links show no jitter by chance.
#[test]
fn the_probes_see_a_jitter_on_all_links_of_nine_nodes() {
    each_network("bad_links::the_probes_see_a_jitter_on_all_links_of_nine_nodes", 9, |wired| {
        let now = Quality { delay_us: 240_000, jitter_us: 60_000, ..Quality::default() };
        if !wired.takes(&now) {
            return;
        }
        let nodes: Vec<String> = (1..=9).map(|number| format!("n{number}")).collect();
        let pairs = nodes.iter().flat_map(|from| nodes.iter().map(move |to| (from, to)));
        let links: Vec<_> = pairs
            .filter(|(from, to)| from != to)
            .map(|(from, to)| (&**from, &**to, &now))
            .collect();
        wired.apply(&links);
        let turn = Turn { before: Quality::default(), now: now.clone() };
        let turns =
            links.iter().map(|(from, to, _)| (Pair::new(*from, *to), turn.clone())).collect();
        let mut prober = LinkProber::open(&wired.star.targets).unwrap();
        let report =
            prober.prove(&turns, &mut Prepared::default(), Duration::from_secs(10)).unwrap();
        println!("measured jitter on 72 links: {} tries", report.tries);
        assert!(report.ok && report.links.len() == 72 && report.tries <= 6, "{report:?}");
    });
}

#[test]
fn loses_as_many_as_asked() {
    let quality = Quality { loss_ppm: 100_000, ..Quality::default() };
    let flow = Flow {
        n: 10_000,
        spacing: Duration::from_micros(20),
        patience: Duration::from_millis(300),
        ..FLOW
    };
    each_link("bad_links::loses_as_many_as_asked", quality, flow, |seen| {
        println!("measured 10 % loss: {} of 10000", seen.lost());
        assert!(is_binomial(seen.lost(), 10_000, 0.1), "{}", seen.lost());
    });
}

#[test]
fn loses_in_bursts() {
    let quality = Quality {
        burst: Some(Burst { enter_ppm: 20_000, leave_ppm: 180_000, loss_ppm: 1_000_000 }),
        ..Quality::default()
    };
    let flow = Flow {
        n: 5000,
        spacing: Duration::from_micros(30),
        patience: Duration::from_millis(300),
        ..FLOW
    };
    each_link("bad_links::loses_in_bursts", quality, flow, |seen| {
        assert!((300..700).contains(&seen.lost()), "{}", seen.lost());
        let lost: Vec<u32> = (0..5000)
            .filter(|n| seen.arrivals.iter().all(|arrival| arrival.number != *n))
            .collect();
        let n_bursts = lost.chunk_by(|one, next| one + 1 == *next).count();
        assert!(lost.len() > 3 * n_bursts, "{} in {n_bursts} bursts", lost.len());
    });
}

#[test]
fn duplicates_as_many_as_asked() {
    let quality = Quality { duplicate_ppm: 100_000, ..Quality::default() };
    each_link("bad_links::duplicates_as_many_as_asked", quality, FLOW, |seen| {
        assert_eq!((seen.lost(), keeps_order(seen)), (0, true));
        assert!(is_binomial(seen.duplicated(), 1000, 0.1), "{}", seen.duplicated());
    });
}

#[test]
fn keeps_back_as_many_as_asked() {
    let quality = Quality {
        delay_us: 5_000,
        reorder: Some(Reorder { share_ppm: 100_000, by_us: 20_000 }),
        ..Quality::default()
    };
    each_link("bad_links::keeps_back_as_many_as_asked", quality, FLOW, |seen| {
        assert_eq!((seen.lost(), seen.duplicated()), (0, 0));
        assert!(is_binomial(seen.overtaken(), 1000, 0.1), "{}", seen.overtaken());
        let late = seen.one_way_ns().into_iter().filter(|time| *time >= 25_000_000).count();
        assert!(late >= seen.overtaken() as usize && seen.one_way_ns()[0] >= 5_000_000, "{late}");
    });
}

#[test]
fn damage_on_the_wire_is_loss_and_a_forgery_reaches_the_program() {
    let wire = Quality { corrupt_ppm: 200_000, ..Quality::default() };
    each_link(
        "bad_links::damage_on_the_wire_is_loss_and_a_forgery_reaches_the_program",
        wire,
        FLOW,
        |seen| {
            assert_eq!(seen.n_damaged, 0);
            assert!(is_binomial(seen.lost(), 1000, 0.2), "{}", seen.lost());
        },
    );
}

#[test]
fn a_forgery_reaches_the_program() {
    let forgery = Quality { corrupt_past_checksum_ppm: 200_000, ..Quality::default() };
    each_link("bad_links::a_forgery_reaches_the_program", forgery, FLOW, |seen| {
        assert_eq!(seen.lost(), 0);
        assert!(is_binomial(seen.n_damaged, 1000, 0.2), "{}", seen.n_damaged);
    });
}

#[test]
fn a_bottleneck_has_its_pace() {
    let quality = Quality {
        rate: Some(Rate { kbit_per_s: 10_000, queue_us: 500_000 }),
        ..Quality::default()
    };
    let flow = Flow { n: 200, bytes: 1500, spacing: Duration::ZERO, ..FLOW };
    each_link("bad_links::a_bottleneck_has_its_pace", quality, flow, |seen| {
        println!("measured 10 Mbit/s: {} kbit/s", seen.kbit_per_s(1500).unwrap());
        assert_eq!(seen.lost(), 0);
        // Each 1500-byte packet takes 1.2 ms, except the first, because the token bucket starts
        // full.
        for arrival in &seen.arrivals {
            let took_ns = arrival.arrived_ns - seen.sent_ns[0];
            assert!(took_ns >= u64::from(arrival.number) * 1_200_000, "{arrival:?}");
        }
    });
}

#[test]
fn a_black_hole_swallows_large_packets_only() {
    let quality = Quality { mtu: Some(1200), ..Quality::default() };
    for (bytes, passes) in [(1201, false), (1200, true)] {
        let flow = Flow {
            n: 20,
            bytes,
            patience: Duration::from_millis(if passes { 10_000 } else { 50 }),
            ..FLOW
        };
        each_link(
            "bad_links::a_black_hole_swallows_large_packets_only",
            quality.clone(),
            flow,
            |seen| {
                assert_eq!(seen.lost(), if passes { 0 } else { 20 });
            },
        );
    }
}

#[test]
fn a_change_of_one_link_leaves_what_is_on_its_way_on_the_others() {
    each_network(
        "bad_links::a_change_of_one_link_leaves_what_is_on_its_way_on_the_others",
        3,
        |wired| {
            let slow = |delay_us| Quality { delay_us, ..Quality::default() };
            if !wired.takes(&slow(300_000)) {
                return;
            }
            let (there, other) = (Pair::new("n1", "n2"), Pair::new("n3", "n2"));
            wired.apply(&[("n1", "n2", &slow(300_000))]);
            let mut meter = Meter::open(&wired.star.targets).unwrap();
            let flow = Flow { n: 20, spacing: Duration::from_millis(20), ..FLOW };
            // The change is concurrent with the flow, while its delayed packets are in flight.
            let seen = std::thread::scope(|scope| {
                scope.spawn(|| {
                    wired.apply(&[("n1", "n2", &slow(300_000)), ("n3", "n2", &slow(100_000))])
                });
                meter.measure([there.clone()], flow).unwrap()
            });
            assert_eq!((seen[&there].lost(), keeps_order(&seen[&there])), (0, true));
            assert!(seen[&there].one_way_ns()[0] >= 300_000_000);
            let seen = meter.measure([there.clone(), other.clone()], flow).unwrap();
            let fastest = [&there, &other].map(|pair| seen[pair].one_way_ns()[0] / 100_000_000);
            assert_eq!(fastest, [3, 1]);
        },
    );
}

#[test]
fn a_flapping_link_is_silent_by_turns() {
    let quality = Quality {
        flap: Some(Gate { first_us: 0, closed_us: 200_000, open_us: 200_000 }),
        ..Quality::default()
    };
    let flow = Flow { n: 800, spacing: Duration::from_millis(1), ..FLOW };
    each_link("bad_links::a_flapping_link_is_silent_by_turns", quality, flow, |seen| {
        assert!(seen.longest_silence_us() >= 150_000, "{}", seen.longest_silence_us());
        assert!(seen.arrived() > 100, "{}", seen.arrived());
    });
}

#[test]
fn loss_jitter_order_and_pace_at_once_are_each_what_was_asked() {
    let quality = Quality {
        delay_us: 20_000,
        jitter_us: 2_000,
        loss_ppm: 100_000,
        burst: Some(Burst { enter_ppm: 50_000, leave_ppm: 450_000, loss_ppm: 500_000 }),
        rate: Some(Rate { kbit_per_s: 8_000, queue_us: 500_000 }),
        ..Quality::default()
    };
    let share = f64::from(quality.mean_loss_ppm()) / 1e6;
    let flow = Flow { n: 2000, spacing: Duration::from_micros(500), ..FLOW };
    each_link(
        "bad_links::loss_jitter_order_and_pace_at_once_are_each_what_was_asked",
        quality,
        flow,
        move |seen| {
            // Loss bursts of about two packets increase the variance, so the tolerance is wider.
            let (lost, mean) = (f64::from(seen.lost()), 2000.0 * share);
            assert!((lost - mean).abs() < 8.0 * (mean * (1.0 - share)).sqrt(), "{lost} of {mean}");
            assert!(keeps_order(seen), "{}", seen.overtaken());
            assert!(seen.one_way_ns()[0] >= 10_000_000);
        },
    );
}

/// Returns one link quality of each kind, with values like those that faults request.
fn one_of_each() -> Vec<Quality> {
    let gate = Gate { first_us: 0, closed_us: 200_000, open_us: 100_000 };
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
        Quality { flap: Some(gate), ..Quality::default() },
        Quality { stall: Some(gate), ..Quality::default() },
    ];
    texts.map(|text| serde_json::from_str(text).unwrap()).into_iter().chain(gates).collect()
}

#[test]
fn the_probes_see_each_quality_bite_and_heal() {
    each_network("bad_links::the_probes_see_each_quality_bite_and_heal", 2, |wired| {
        let (there, back) = (Pair::new("n1", "n2"), Pair::new("n2", "n1"));
        let mut prober = LinkProber::open(&wired.star.targets).unwrap();
        for quality in one_of_each() {
            let wanted: BTreeMap<Pair, Quality> =
                [&there, &back].map(|pair| (pair.clone(), quality.clone())).into();
            if wired.network.refuses(&there, &quality).is_some() {
                assert!(wired.network.apply(&wanted).is_err());
                continue;
            }
            let healthy = Quality::default();
            for (links, before, now) in
                [(wanted.clone(), &healthy, &quality), (BTreeMap::new(), &quality, &healthy)]
            {
                let turn = Turn { before: before.clone(), now: now.clone() };
                let turns = wanted.keys().map(|pair| (pair.clone(), turn.clone())).collect();
                let mut prepared = prober.prepare(&turns).unwrap();
                wired.network.apply(&links).unwrap();
                let report = prober.prove(&turns, &mut prepared, BOUND).unwrap();
                assert!(report.ok, "{}: {turn:?}: {report:?}", wired.network.kind());
            }
        }
    });
}
