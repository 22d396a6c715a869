//! Tests of topology parsing, subnet allocation and routing.

use std::collections::{BTreeMap, BTreeSet};

use super::subnets::{AddressPlan, Cidr};
use super::*;
use crate::link_quality::{CLIENTS, DirectedLink, LinkQuality};

fn from_shape(shape: &str) -> Topology {
    shape.parse::<TopologyShape>().unwrap().into()
}

fn from_json(json: &str) -> Result<Topology, String> {
    serde_json::from_str(json).map_err(|error| error.to_string())
}

#[test]
fn a_shape_names_its_largest_domains_first_and_numbers_nodes_rack_by_rack() {
    let two = from_shape("3x2");
    assert_eq!(two.racks[1].nodes, ["n3", "n4"]);
    assert_eq!(
        (two.domains(DomainTier::Rack), two.domains(DomainTier::Zone)),
        (vec!["rack1", "rack2", "rack3"], vec!["zone1"])
    );
    assert_eq!(two.widest_tier_with_several_domains(), Some(DomainTier::Rack));
    let four = from_shape("2x2x3x1");
    assert_eq!(
        (
            four.n_nodes(),
            four.domains(DomainTier::Zone).len(),
            four.domains(DomainTier::Region).len()
        ),
        (12, 4, 2)
    );
    assert_eq!(
        four.domain("zone2"),
        Some((DomainTier::Zone, ["n4", "n5", "n6"].map(String::from).to_vec()))
    );
    assert_eq!(four.domain_of("n7", DomainTier::Region), Some("region2"));
    assert_eq!(
        (four.domain("rack13"), from_shape("1x3").widest_tier_with_several_domains()),
        (None, None)
    );
    for shape in ["3x2", "1x1", "2x3x2", "2x1x3x2"] {
        assert_eq!(shape.parse::<TopologyShape>().unwrap().to_string(), shape);
    }
    assert_eq!(from_shape("2x2x3x1").to_string(), "12 racks in 4 zones in 2 regions, 2 spines");
}

#[test]
fn a_malformed_shape_is_rejected_with_the_expected_syntax() {
    for malformed in [
        "",
        "3",
        "3x",
        "x3",
        "3xx2",
        "3x2x",
        "-1x2",
        "3x2.5",
        "axb",
        "3 x 2",
        "3X2",
        "1x1x1x1x1",
        "+3x2",
        "３x2",
    ] {
        let error = malformed.parse::<TopologyShape>().unwrap_err();
        assert!(
            error.starts_with(&format!("`{malformed}` is not a valid topology; use RACKSxNODES")),
            "{error}"
        );
    }
    for (shape, expected) in [
        ("0x2", "the topology `0x2` contains a 0; every number must be at least 1"),
        ("3x0", "the topology `3x0` contains a 0; every number must be at least 1"),
        ("10x11", "`10x11` has 110 nodes; a cluster must have 1 to 100"),
        ("33x1", "`33x1` has too many racks; a topology can have at most 32"),
        (
            "99999999999999999999x2",
            "`99999999999999999999x2` has too many racks; a topology can have at most 32",
        ),
    ] {
        assert_eq!(shape.parse::<TopologyShape>().unwrap_err(), expected);
    }
}

#[test]
fn a_table_round_trips_and_a_shape_is_shorthand_for_one() {
    let shorthand = from_json(r#""3x2""#).unwrap();
    assert_eq!(shorthand, from_shape("3x2"));
    let text = serde_json::to_string(&shorthand).unwrap();
    assert!(
        text.starts_with(r#"{"cidr":"10.77.0.0/16","spines":2,"racks":[{"name":"rack1""#),
        "{text}"
    );
    assert_eq!(from_json(&text).unwrap(), shorthand);
    let far = from_json(r#"{"shape":"2x1x2","latency_us":{"zones":500},"spines":3}"#).unwrap();
    assert_eq!(
        (far.spines, far.latency.zones, far.racks.clone()),
        (3, 500, from_shape("2x1x2").racks)
    );
    assert_eq!(from_json(&serde_json::to_string(&far).unwrap()).unwrap(), far);
    let short = from_json(r#"{"racks":[{"name":"a","nodes":["n1"]},{"name":"b","nodes":["n2"]}]}"#)
        .unwrap();
    assert_eq!(
        (short.domains(DomainTier::Zone), short.domains(DomainTier::Region)),
        (vec!["zone1"], vec!["region1"])
    );
}

#[test]
fn an_invalid_table_is_rejected_with_the_offending_field() {
    let racks = |racks: &str| format!(r#"{{"racks":[{racks}]}}"#);
    let check = |json: &str, expected: &str| {
        let error = from_json(json).unwrap_err();
        assert!(error.contains(expected), "{json}: {error}");
    };
    check("{}", "a topology needs `racks`");
    check("7", "a shape such as \"3x2\", or a table");
    check(r#"{"shape":"3x2","rack":[]}"#, "unknown field `rack`");
    check(r#"{"shape":"3x2","racks":[{"name":"a","nodes":["n1"]}]}"#, "either `shape` or `racks`");
    check(r#"{"shape":"3x2","spines":0}"#, "`spines` is 0; it must be from 1 to 8");
    check(r#"{"shape":"3x2","latency_us":{"regions":10000001}}"#, "10000001 between regions");
    for (shape, tier, which) in [
        ("3x2", "zones", "two zones in the same region"),
        ("1x3", "racks", "two racks in the same zone"),
        ("3x1x2", "racks", "two racks in the same zone"),
        ("2x1x2x2", "zones", "two zones in the same region"),
        ("2x2x2", "regions", "two regions"),
    ] {
        let table = format!(r#"{{"shape":"{shape}","latency_us":{{"{tier}":5000}}}}"#);
        check(
            &table,
            &format!(
                "`latency_us` is 5000 between {tier}, but this topology does not have {which}"
            ),
        );
    }
    for (shape, tier) in
        [("3x2", "racks"), ("2x1x2", "zones"), ("2x1x1x2", "regions"), ("2x2x2x2", "racks")]
    {
        let table = format!(r#"{{"shape":"{shape}","latency_us":{{"{tier}":5000}}}}"#);
        assert!(from_json(&table).is_ok(), "{table}");
    }
    check(&racks(r#"{"name":"a","nodes":[]}"#), "rack `a` has no `nodes`");
    check(&racks(r#"{"name":"a","nodes":["n1","n1"]}"#), "node `n1` is listed twice");
    check(
        &racks(r#"{"name":"a","nodes":["n1"]},{"name":"a","nodes":["n2"]}"#),
        "two racks are named `a`",
    );
    check(&racks(r#"{"name":"a","zone":"a","nodes":["n1"]}"#), "`a` is both a rack and a zone");
    check(
        &racks(
            r#"{"name":"a","region":"x","nodes":["n1"]},{"name":"b","region":"y","nodes":["n2"]}"#,
        ),
        "zone `zone1` is in both region `x` and region `y`",
    );
    check(
        &racks(r#"{"name":"a b","nodes":["n1"]}"#),
        "`a b` is not a valid name for a failure domain",
    );
    check(&racks(r#"{"name":"clients","nodes":["n1"]}"#), "`clients` is reserved");
}

#[test]
fn latencies_of_absent_tiers_are_allowed_if_another_one_takes_effect() {
    let read = |shape: &str, latency: &str| {
        from_json(&format!(r#"{{"shape":"{shape}","latency_us":{latency}}}"#))
    };
    let idle = |shape: &str, latency: &str| read(shape, latency).unwrap().unused_latency_warnings();
    let all = r#"{"racks":500,"zones":2000,"regions":40000}"#;
    assert_eq!(
        idle("2x1x2", all),
        [
            "`latency_us` is 500 between racks, but this topology does not have two racks in the \
             same zone",
            "`latency_us` is 40000 between regions, but this topology does not have two regions",
        ]
    );
    assert!(idle("2x2x2x2", all).is_empty() && idle("3x2", "{}").is_empty());
    let error = read("3x2", r#"{"zones":2000,"regions":40000}"#).unwrap_err();
    assert!(error.contains("2000 between zones"), "none of them delays anything: {error}");
    assert!(read("1x2", all).is_err());
}

fn nodes(n: usize) -> Vec<String> {
    (1..=n).map(|number| format!("n{number}")).collect()
}

#[test]
fn a_topology_has_exactly_the_nodes_of_its_cluster() {
    assert_eq!(from_shape("3x2").check_cluster(&nodes(6)), Ok(()));
    assert_eq!(
        from_shape("3x2").check_cluster(&nodes(7)).unwrap_err(),
        "node `n7` is missing from the topology"
    );
    assert_eq!(
        from_shape("3x2").check_cluster(&nodes(5)).unwrap_err(),
        "the topology lists the node `n6`, but the cluster has only 5 nodes: n1 to n5"
    );
}

#[test]
fn extra_nodes_are_assigned_to_racks_round_robin() {
    let mut topology = from_shape("2x2");
    topology.add_nodes(&nodes(7)[4..]);
    assert_eq!(topology.check_cluster(&nodes(7)), Ok(()));
    assert_eq!(topology.racks[0].nodes, ["n1", "n2", "n5", "n7"]);
    assert_eq!(topology.racks[1].nodes, ["n3", "n4", "n6"]);
}

#[test]
fn valid_cidrs_are_parsed_and_invalid_ones_rejected() {
    assert_eq!("10.77.0.0/16".parse(), Ok(Cidr::default()));
    for (text, expected) in [
        ("", "is not a valid network"),
        ("10.77.0.0", "is not a valid network"),
        ("10.77.0.0/", "is not a valid network"),
        ("10.77.0/16", "is not a valid network"),
        ("10.77.0.0/+9", "is not a valid network"),
        ("10.77.0.0/016", "is not a valid network"),
        ("10.77.0.0/33", "is not a valid network"),
        ("10.77.0.0/31", "must be between /8 and /30"),
        ("10.77.0.0/7", "must be between /8 and /30"),
        ("10.77.0.1/16", "use 10.77.0.0/16"),
        ("127.0.0.0/8", "is not a private network"),
        ("224.0.0.0/8", "is not a private network"),
        ("0.0.0.0/8", "is not a private network"),
        ("240.0.0.0/8", "is not a private network"),
    ] {
        let error = text.parse::<Cidr>().unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn subnets_are_equal_in_size_and_disjoint_and_addresses_are_unique() {
    for shape in ["1x1", "3x2", "7x3", "2x2x3x2", "8x12", "32x3"] {
        let topology = from_shape(shape);
        let plan = AddressPlan::allocate(&topology).unwrap();
        let subnets: Vec<Cidr> = plan.racks.iter().chain([&plan.border]).copied().collect();
        let size = 1u32 << (32 - plan.border.prefix_len());
        let firsts: BTreeSet<u32> =
            subnets.iter().map(|subnet| subnet.network().to_bits()).collect();
        assert_eq!(firsts.len(), subnets.len());
        let (least, most) = (*firsts.first().unwrap(), *firsts.last().unwrap());
        assert!(firsts.iter().all(|first| (first - least) % size == 0), "{shape}");
        assert!(
            least == topology.cidr.network().to_bits() && most + size - least <= 1 << 16,
            "{shape}"
        );
        let is_in = |subnet: Cidr, address: std::net::Ipv4Addr| {
            let offset = address.to_bits() - subnet.network().to_bits();
            (1..size - 1).contains(&offset)
        };
        for (rack, subnet) in topology.racks.iter().zip(&plan.racks) {
            assert!(rack.nodes.iter().all(|node| is_in(*subnet, plan.ends[node])), "{shape}");
        }
        assert!(is_in(plan.border, plan.ends[CLIENTS]));
        let routers = subnets.iter().map(|subnet| subnet.gateway());
        let all: Vec<_> = plan
            .ends
            .values()
            .copied()
            .chain(plan.spines.clone())
            .chain(routers)
            .chain([plan.balancer])
            .collect();
        assert!(
            is_in(plan.border, plan.balancer)
                && plan.spines.iter().all(|spine| is_in(plan.border, *spine))
        );
        assert_eq!(
            all.iter().collect::<BTreeSet<_>>().len(),
            all.len(),
            "{shape}: an address is used twice"
        );
    }
}

#[test]
fn a_too_small_network_is_rejected_naming_the_subnet_that_overflows() {
    let carve = |shape: &str, cidr: &str| {
        let topology = Topology { cidr: cidr.parse().unwrap(), ..from_shape(shape) };
        topology.check()
    };
    // Each of the four /29 subnets has six host addresses: one leaf router and five nodes.
    assert_eq!(carve("3x5", "192.168.0.0/27"), Ok(()));
    assert_eq!(
        carve("3x6", "192.168.0.0/27").unwrap_err(),
        "`cidr` 192.168.0.0/27 is too small: rack `rack1` needs 7 host addresses, but the network \
         is split into 4 subnets of size /29, and each has fewer addresses than that"
    );
    assert!(
        carve("3x1", "192.168.0.0/28")
            .unwrap_err()
            .contains("the subnet for the border router and the spines needs 5 host addresses")
    );
    for (shape, cidr) in [("3x1", "10.0.0.0/30"), ("32x1", "10.0.0.0/28"), ("4x1", "10.0.0.0/30")] {
        assert!(carve(shape, cidr).unwrap_err().contains("is too small"), "{shape} in {cidr}");
    }
}

/// Enumerates every directed link between the nodes and the clients of `topology`.
fn all_links(topology: &Topology) -> Vec<DirectedLink> {
    let ends: Vec<String> =
        (1..=topology.n_nodes()).map(|n| format!("n{n}")).chain([CLIENTS.into()]).collect();
    let pairs = ends.iter().flat_map(|from| ends.iter().map(move |to| (from, to)));
    pairs.filter(|(from, to)| from != to).map(|(from, to)| DirectedLink::new(from, to)).collect()
}

#[test]
fn every_link_between_racks_goes_by_one_spine_and_every_spine_carries_some() {
    for shape in ["2x1", "3x2", "5x1", "2x2x3x2"] {
        let topology = from_shape(shape);
        let mut by_spine: BTreeMap<Option<u32>, usize> = BTreeMap::new();
        for pair in all_links(&topology) {
            *by_spine.entry(topology.spine_of(&pair)).or_default() += 1;
            let same_leaf = topology.rack_of(&pair.from) == topology.rack_of(&pair.to);
            assert_eq!(topology.spine_of(&pair).is_none(), same_leaf, "{pair}");
        }
        for spine in 0..topology.spines {
            assert_eq!(by_spine[&Some(spine)], topology.links_by_spine(spine).len());
            assert!(!topology.links_by_spine(spine).is_empty(), "{shape}: spine {spine} is idle");
        }
    }
    assert_eq!(from_shape("3x2").spine_of(&DirectedLink::new("n9", "n1")), None);
}

#[test]
fn a_lost_rack_cuts_every_link_of_its_nodes_and_no_other() {
    let topology = from_shape("2x2x2");
    let check = |domain: &str, inside: &[&str]| {
        let touches = |pair: &&DirectedLink| {
            inside.contains(&pair.from.as_str()) || inside.contains(&pair.to.as_str())
        };
        let expected: Vec<DirectedLink> =
            all_links(&topology).iter().filter(touches).cloned().collect();
        assert_eq!(topology.links_of_domain(domain), expected, "{domain}");
        let across = topology.links_crossing_domain(domain);
        let crosses = |pair: &&DirectedLink| {
            let (from, to) =
                (inside.contains(&pair.from.as_str()), inside.contains(&pair.to.as_str()));
            from != to && pair.from != CLIENTS && pair.to != CLIENTS
        };
        assert_eq!(
            across,
            all_links(&topology).iter().filter(crosses).cloned().collect::<Vec<_>>()
        );
    };
    check("rack2", &["n3", "n4"]);
    check("zone2", &["n5", "n6", "n7", "n8"]);
    assert!(topology.links_of_domain("rack9").is_empty());
}

#[test]
fn the_largest_tier_that_separates_two_nodes_sets_their_latency() {
    let topology = Topology {
        latency: DomainLatency { racks: 1, zones: 20, regions: 300 },
        ..from_shape("2x2x2x2")
    };
    let base = topology.baseline_link_qualities();
    let delay = |from: &str, to: &str| {
        base.get(&DirectedLink::new(from, to)).map_or(0, |quality: &LinkQuality| quality.delay_us)
    };
    assert_eq!(
        [delay("n1", "n2"), delay("n1", "n3"), delay("n1", "n5"), delay("n9", "n1")],
        [0, 1, 20, 300]
    );
    assert_eq!((delay(CLIENTS, "n1"), delay("n16", CLIENTS)), (0, 0));
    assert!(base.keys().all(|pair| base[pair] == base[&pair.reversed()]));
    assert!(from_shape("2x2x2x2").baseline_link_qualities().is_empty());
    assert_eq!((topology.max_latency_us(), from_shape("2x2x2x2").max_latency_us()), (300, 0));
}
