//! Tests that the link probes distinguish a link fault that took effect from one that was never
//! applied, and a successful heal from a failed one. The links are those of the user-space switch.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "helpers of tests stand outside the tests"
)]

mod support;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use squall_nemeses::effect::{LinkEffectReport, LinkProber, LinkQualityChange};
use squall_nemeses::link_quality::{
    BurstLoss, CLIENTS, DirectedLink, GateSchedule, LinkQuality, RateLimit, ReorderSettings,
};
use squall_nemeses::switch::{Switch, check_support};
use support::{StarNetwork, run_isolated, skip};

/// Timeout for probes that should succeed, generous enough for a loaded host.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for probes that should fail.
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

struct LinkProbeFixture {
    switch: Switch,
    prober: LinkProber,
    _star: StarNetwork,
}

impl LinkProbeFixture {
    /// Applies the link qualities `actual`, then probes for the changes in `claimed`.
    fn apply_and_probe(
        &mut self,
        actual: &BTreeMap<DirectedLink, LinkQuality>,
        claimed: &BTreeMap<DirectedLink, LinkQualityChange>,
        timeout: Duration,
    ) -> LinkEffectReport {
        let mut prepared = self.prober.prepare(claimed).unwrap();
        self.switch.apply(actual).unwrap();
        self.prober.verify_changes(claimed, &mut prepared, timeout).unwrap()
    }
}

/// Checks the probe's result for `quality` on `links` in four cases: not injected, injected,
/// not healed and healed.
fn check_probe(test: &str, links: &[(&str, &str)], quality: &LinkQuality) {
    run_isolated(test, || {
        if let Err(error) = check_support() {
            return skip(test, &error.to_string());
        }
        quality.validate().unwrap();
        let (star, switch) = StarNetwork::with_switch(3, 11).unwrap();
        let prober = LinkProber::open(&star.targets).unwrap();
        let mut fixture = LinkProbeFixture { switch, prober, _star: star };
        let bad: BTreeMap<DirectedLink, LinkQuality> = links
            .iter()
            .map(|(from, to)| (DirectedLink::new(*from, *to), quality.clone()))
            .collect();
        let healthy = BTreeMap::new();
        let change = |before: &LinkQuality,
                      now: &LinkQuality|
         -> BTreeMap<DirectedLink, LinkQualityChange> {
            let change = LinkQualityChange { before: before.clone(), now: now.clone() };
            bad.keys().map(|pair| (pair.clone(), change.clone())).collect()
        };
        let (injection, heal) =
            (change(&LinkQuality::default(), quality), change(quality, &LinkQuality::default()));

        let silent_failure = fixture.apply_and_probe(&healthy, &injection, SHORT_TIMEOUT);
        assert!(!silent_failure.ok, "nothing was done: {silent_failure:?}");
        let is_once = quality.flap.is_some_and(|gate| gate.open_us == 0);
        let mut injected = fixture.apply_and_probe(
            &bad,
            &injection,
            if is_once { SHORT_TIMEOUT } else { TIMEOUT },
        );
        // If the host stalls for the whole of a one-off cut, no packet meets the cut. Then cut
        // again.
        let began = Instant::now();
        while is_once && !injected.ok && began.elapsed() < TIMEOUT {
            fixture.switch.apply(&healthy).unwrap();
            injected = fixture.apply_and_probe(&bad, &injection, SHORT_TIMEOUT);
        }
        assert!(injected.ok, "{injected:?}");
        println!("measured {}", serde_json::to_string(&injected).unwrap());
        // Resets and one-off cuts end by themselves, so their heal cannot fail.
        let is_over = quality.resets > 0 || is_once;
        if !is_over {
            let lost_heal = fixture.apply_and_probe(&bad, &heal, SHORT_TIMEOUT);
            assert!(!lost_heal.ok, "nothing was healed: {lost_heal:?}");
        }
        let healed = fixture.apply_and_probe(&healthy, &heal, TIMEOUT);
        assert!(healed.ok, "{healed:?}");
    });
}

#[test]
fn the_probe_of_a_reset_opens_no_connection_over_a_link_that_is_cut() {
    const NAME: &str = "the_probe_of_a_reset_opens_no_connection_over_a_link_that_is_cut";
    run_isolated(NAME, || {
        if let Err(error) = check_support() {
            return skip(NAME, &error.to_string());
        }
        // Nothing is really cut, so a connection would be opened and show in the report.
        let (star, switch) = StarNetwork::with_switch(3, 11).unwrap();
        let prober = LinkProber::open(&star.targets).unwrap();
        let mut fixture = LinkProbeFixture { switch, prober, _star: star };
        let links = [("n1", "n2", false), ("n2", "n1", true), ("n1", "n3", false)];
        let changes = BTreeMap::from(links.map(|(from, to, cut)| {
            let before = LinkQuality { cut, ..healthy() };
            let now = LinkQuality { resets: 1, ..before.clone() };
            (DirectedLink::new(from, to), LinkQualityChange { before, now })
        }));
        let reset = LinkQuality { resets: 1, ..healthy() };
        let actual = changes.keys().map(|link| (link.clone(), reset.clone())).collect();
        let report = fixture.apply_and_probe(&actual, &changes, TIMEOUT);
        let probed = report.links.iter().filter(|it| !it.1.is_empty()).map(|it| &*it.0.to);
        assert_eq!((report.ok, probed.collect()), (true, vec!["n3"]), "{report:?}");
    });
}

const BOTH_DIRECTIONS: &[(&str, &str)] = &[("n1", "n2"), ("n2", "n1")];

macro_rules! effects {
    ($($name:ident: $links:expr, $quality:expr;)*) => {$(
        #[test]
        fn $name() {
            check_probe(stringify!($name), $links, &$quality);
        }
    )*};
}

fn healthy() -> LinkQuality {
    LinkQuality::default()
}

const GATE: GateSchedule = GateSchedule { first_us: 0, closed_us: 150_000, open_us: 100_000 };

effects! {
    tells_delay: BOTH_DIRECTIONS, LinkQuality { delay_us: 30_000, ..healthy() };
    tells_jitter_with_its_delay: BOTH_DIRECTIONS, LinkQuality { delay_us: 40_000, jitter_us: 5_000, ..healthy() };
    tells_a_little_loss: &[("n1", "n2")], LinkQuality { loss_ppm: 20_000, ..healthy() };
    tells_much_loss_on_many_links: &[("n1", "n2"), ("n2", "n1"), ("n1", "n3"), ("n3", "n1")], LinkQuality { loss_ppm: 500_000, ..healthy() };
    tells_bursts: BOTH_DIRECTIONS, LinkQuality { burst: Some(BurstLoss { enter_ppm: 50_000, leave_ppm: 250_000, loss_ppm: 1_000_000 }), ..healthy() };
    tells_duplicates: BOTH_DIRECTIONS, LinkQuality { duplicate_ppm: 100_000, ..healthy() };
    tells_packets_out_of_order: BOTH_DIRECTIONS, LinkQuality { reorder: Some(ReorderSettings { share_ppm: 200_000, by_us: 5_000 }), ..healthy() };
    tells_damage_on_the_wire: BOTH_DIRECTIONS, LinkQuality { corrupt_ppm: 100_000, ..healthy() };
    tells_a_forgery: BOTH_DIRECTIONS, LinkQuality { corrupt_past_checksum_ppm: 100_000, ..healthy() };
    tells_a_bottleneck: BOTH_DIRECTIONS, LinkQuality { rate: Some(RateLimit { kbit_per_s: 2_000, queue_us: 100_000 }), ..healthy() };
    tells_a_black_hole: BOTH_DIRECTIONS, LinkQuality { mtu: Some(1000), ..healthy() };
    tells_a_slow_receiver: BOTH_DIRECTIONS, LinkQuality { stall: Some(GATE), ..healthy() };
    tells_a_flapping_link: BOTH_DIRECTIONS, LinkQuality { flap: Some(GATE), ..healthy() };
    tells_a_link_that_is_cut_once: BOTH_DIRECTIONS, LinkQuality { flap: Some(GateSchedule { first_us: 100_000, closed_us: 400_000, open_us: 0 }), ..healthy() };
    tells_reset_connections: BOTH_DIRECTIONS, LinkQuality { resets: 1, ..healthy() };
    tells_refused_connections: BOTH_DIRECTIONS, LinkQuality { refuse: true, ..healthy() };
    tells_a_client_that_is_cut_off: &[(CLIENTS, "n1"), ("n1", CLIENTS)], LinkQuality::cut();
    tells_ports_that_are_cut: &[(CLIENTS, "n1"), ("n1", "n2")], LinkQuality { cut_ports: [7000, 7001].into(), ..healthy() };
    tells_loss_behind_a_delay: BOTH_DIRECTIONS, LinkQuality { loss_ppm: 200_000, delay_us: 50_000, ..healthy() };
}

#[test]
fn an_effect_hidden_by_a_cut_is_neither_confirmed_nor_refuted() {
    const NAME: &str = "an_effect_hidden_by_a_cut_is_neither_confirmed_nor_refuted";
    run_isolated(NAME, || {
        if let Err(error) = check_support() {
            return skip(NAME, &error.to_string());
        }
        let (star, switch) = StarNetwork::with_switch(2, 11).unwrap();
        let mut fixture = LinkProbeFixture {
            switch,
            prober: LinkProber::open(&star.targets).unwrap(),
            _star: star,
        };
        let (there, back) = (DirectedLink::new("n1", "n2"), DirectedLink::new("n2", "n1"));
        let lossy = LinkQuality { loss_ppm: 500_000, ..LinkQuality::cut() };
        let hidden = LinkQualityChange { before: lossy, now: LinkQuality::cut() };
        let cut = BTreeMap::from([(there.clone(), LinkQuality::cut())]);
        let report = fixture.apply_and_probe(
            &cut,
            &BTreeMap::from([(there.clone(), hidden)]),
            SHORT_TIMEOUT,
        );
        assert!(!report.ok && report.has_no_measurements(), "{report:?}");
        // A TCP connection needs both directions, and one of them is cut.
        let refused = LinkQuality { refuse: true, ..LinkQuality::default() };
        let healed = LinkQualityChange { before: refused, now: LinkQuality::default() };
        let report =
            fixture.apply_and_probe(&cut, &BTreeMap::from([(back, healed)]), SHORT_TIMEOUT);
        assert!(!report.ok && report.has_no_measurements(), "{report:?}");
    });
}

#[test]
fn the_probe_fails_if_only_some_links_show_the_effect() {
    const NAME: &str = "the_probe_fails_if_only_some_links_show_the_effect";
    run_isolated(NAME, || {
        if let Err(error) = check_support() {
            return skip(NAME, &error.to_string());
        }
        let (star, switch) = StarNetwork::with_switch(2, 11).unwrap();
        let mut fixture = LinkProbeFixture {
            switch,
            prober: LinkProber::open(&star.targets).unwrap(),
            _star: star,
        };
        let slow = LinkQuality { delay_us: 30_000, ..LinkQuality::default() };
        let (there, back) = (DirectedLink::new("n1", "n2"), DirectedLink::new("n2", "n1"));
        let change = LinkQualityChange { before: LinkQuality::default(), now: slow.clone() };
        let claimed = BTreeMap::from([(there.clone(), change.clone()), (back.clone(), change)]);
        let report = fixture.apply_and_probe(
            &BTreeMap::from([(there.clone(), slow)]),
            &claimed,
            SHORT_TIMEOUT,
        );
        assert!(!report.ok && report.links[&there].iter().all(|bound| bound.holds()));
        assert!(report.links[&back].iter().any(|bound| !bound.holds()));
    });
}
