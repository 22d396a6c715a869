//! Tests of the space-time diagram on small traces, including traces with hostile text.

use squall_checker::check::{Rule, RuleFinding, ViolationClass};
use squall_checker::trace::neighbourhood::{
    DiagramEvent, DiagramLane, DiagramMessage, SpaceTimeDiagram,
};

use super::layout::{MessageDelivery, SpacetimeLayout};
use super::render_diagram_files;
use crate::results::DiagramFiles;

fn event(lane: usize, time_ms: i64, kind: &str, label: &str, is_violation: bool) -> DiagramEvent {
    DiagramEvent {
        lane,
        line: time_ms.unsigned_abs() + 1,
        time_ns: time_ms * 1_000_000,
        lamport: time_ms.unsigned_abs() + 1,
        kind: kind.into(),
        label: label.into(),
        text: format!("{label} in full"),
        breaks: is_violation,
    }
}

fn message(from: usize, to: usize, sent: Option<usize>, received: Option<usize>) -> DiagramMessage {
    DiagramMessage {
        from: Some(from),
        to: Some(to),
        sent,
        received,
        kind: "vote request".into(),
        term: 2,
    }
}

/// Builds a trace in which n1 requests votes from n2 and n3, and n2 votes twice. The request to n3
/// is lost, and one message was sent before the diagram starts.
fn double_vote_trace(name: &str) -> SpaceTimeDiagram {
    SpaceTimeDiagram {
        lanes: ["n1", name, "n3"]
            .map(|node| DiagramLane { node: node.into(), member: None })
            .into(),
        events: vec![
            event(2, 0, "role", "follower t1", false),
            event(0, 1, "vote", "vote n1 t2", false),
            event(0, 2, "send", "vote request t2", false),
            event(0, 3, "send", "vote request t2", false),
            event(1, 4, "receive", "vote request t2", false),
            event(1, 5, "vote", "vote n1 t2", true),
            event(1, 9, "receive", "vote request t2", false),
            event(1, 10, "vote", &format!("vote {name} t2"), true),
        ],
        messages: vec![
            message(0, 1, Some(2), Some(4)),
            message(0, 2, Some(3), None),
            message(2, 1, None, Some(6)),
        ],
    }
}

fn double_vote_finding(neighbourhood: SpaceTimeDiagram) -> RuleFinding {
    let mut finding = RuleFinding::violation(
        "trace T2".into(),
        ViolationClass::Safety,
        "n2 voted twice in term 2",
    )
    .with_evidence(["one vote".to_owned()]);
    finding.neighbourhood = Some(neighbourhood);
    finding
}

fn render_diagram(neighbourhood: SpaceTimeDiagram) -> DiagramFiles {
    render_diagram_files(None, &[double_vote_finding(neighbourhood)]).expect("it has events")
}

#[test]
fn two_votes_with_a_lost_message_and_one_from_before() {
    let svg = render_diagram(double_vote_trace("n2")).svg;
    insta::assert_snapshot!(&svg[..svg.find("<style>").expect("the picture has its style")]);
}

#[test]
fn every_message_is_drawn_once() {
    let neighbourhood = double_vote_trace("n2");
    let arranged = SpacetimeLayout::new(&neighbourhood);
    let fates: Vec<MessageDelivery> = arranged.arrows.iter().map(|arrow| arrow.delivery).collect();
    assert_eq!(
        fates,
        [MessageDelivery::Received, MessageDelivery::Lost, MessageDelivery::SentEarlier]
    );
    let svg = render_diagram(neighbourhood).svg;
    assert_eq!(svg.matches("<g class=\"message\">").count(), 3, "{svg}");
    assert_eq!(svg.matches("class=\"loss\"").count(), 1, "{svg}");
}

#[test]
fn a_message_to_a_node_without_events_is_not_shown_as_lost() {
    let mut neighbourhood = double_vote_trace("n2");
    neighbourhood.events[0].lane = 0;
    let fates: Vec<MessageDelivery> =
        SpacetimeLayout::new(&neighbourhood).arrows.iter().map(|arrow| arrow.delivery).collect();
    assert_eq!(
        fates,
        [MessageDelivery::Received, MessageDelivery::Unknown, MessageDelivery::SentEarlier]
    );
    assert!(!render_diagram(neighbourhood).svg.contains("class=\"loss\""));
}

#[test]
fn no_arrow_points_back_whatever_the_clocks_show() {
    let mut neighbourhood = double_vote_trace("n2");
    for event in neighbourhood.events.iter_mut().filter(|event| event.lane == 1) {
        event.time_ns -= 3_600_000_000_000;
    }
    let arranged = SpacetimeLayout::new(&neighbourhood);
    assert!(arranged.arrows.iter().all(|arrow| arrow.from.0 < arrow.to.0), "{:?}", arranged.arrows);
}

#[test]
fn hostile_text_stays_text() {
    let hostile =
        "n\"></script></style></svg><img src=x onerror=alert(1)>'&\u{202e}\u{0}\u{1b}\u{ffff}\r\n";
    let mut finding = double_vote_finding(double_vote_trace(hostile));
    finding.message = hostile.into();
    finding.evidence = vec![hostile.into()];
    let DiagramFiles { svg, html } = render_diagram_files(None, &[finding]).expect("it has events");
    for markup in [&svg, &html] {
        assert!(!markup.contains("<img") && !markup.contains("<script"), "{markup}");
        assert!(!markup.contains(['\u{202e}', '\u{0}', '\u{1b}', '\u{ffff}', '\r']));
        assert_eq!(markup.matches("</style>").count(), 1);
        assert_eq!(markup.matches("</svg>").count(), 1);
    }
}

#[test]
#[ignore = "a very large input"]
fn twelve_nodes_full_of_events_stay_within_bounds() {
    let long = "東".repeat(10_000);
    let events: Vec<DiagramEvent> =
        (0..360).map(|at| event(at as usize % 12, at, "send", "append t2", at > 350)).collect();
    let neighbourhood = SpaceTimeDiagram {
        lanes: vec![DiagramLane { node: long.clone(), member: Some(long) }; 12],
        messages: (0..359)
            .map(|index| message(index % 12, (index + 1) % 12, Some(index), Some(index + 1)))
            .collect(),
        events,
    };
    let DiagramFiles { svg, html } = render_diagram(neighbourhood);
    assert!(svg.len() < 500_000 && html.len() < 500_000, "{} and {} bytes", svg.len(), html.len());
}

#[test]
fn the_strongest_broken_rule_that_has_events_is_drawn() {
    let without =
        RuleFinding::violation(Rule::Linearizability, ViolationClass::Safety, "a stale read");
    let mut weaker = double_vote_finding(double_vote_trace("n2"));
    weaker.rule = "trace T9".into();
    let svg = render_diagram_files(
        None,
        &[without.clone(), double_vote_finding(double_vote_trace("n2")), weaker],
    )
    .expect("one has")
    .svg;
    assert!(svg.contains("trace T2") && !svg.contains("trace T9"), "{svg}");
    assert_eq!(render_diagram_files(None, &[without]), None);
}
