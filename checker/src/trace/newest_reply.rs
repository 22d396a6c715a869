//! Rule K5: a get returns the newest version among the replies of at least R replicas. Each replied
//! version must be durable, and any required write-back must be complete.
//!
//! Following Attiya, Bar-Noy and Dolev (1995), a read makes its result durable on a write quorum
//! before returning, or a later read could return an older value. The write-back may be skipped if
//! enough replies already carry the version (`holders_to_skip_write_back`), and is not required of
//! a node that has it disabled.

use std::collections::{BTreeMap, BTreeSet};

use super::acknowledged::{durable_acks, unbacked};
use super::breaches::Breaches;
use super::event::{Done, Function, Name, Outcome, Reply, Version, What};
use super::read::NodeTrace;
use super::scene::{Scene, Sight};

/// The traced state of a get that has not completed yet.
#[derive(Clone, Copy)]
struct Open<'a> {
    sight: Sight<'a>,
    replies: &'a [Reply],
    write_back: Option<bool>,
}

pub(super) fn check<'a>(scene: &'a Scene<'a>) -> Breaches<'a> {
    let mut breaches = Breaches::default();
    for trace in scene.traces() {
        check_node(scene, trace, &mut breaches);
    }
    breaches
}

fn check_node<'a>(scene: &'a Scene<'a>, trace: &'a NodeTrace, breaches: &mut Breaches<'a>) {
    let mut open: BTreeMap<u64, Open<'_>> = BTreeMap::new();
    for event in &trace.events {
        let sight = Sight { trace, event };
        match &event.what {
            // Gets from an earlier incarnation never complete.
            What::Start => open.clear(),
            What::Get { op, key, replies } => {
                check_replies(scene, sight, key, replies, breaches);
                open.insert(*op, Open { sight, replies, write_back: None });
            }
            What::WriteBack { op, needed } => {
                if let Some(get) = open.get_mut(op) {
                    get.write_back = Some(*needed);
                }
            }
            What::Done(done) if done.f == Function::Get => {
                let get = open.remove(&done.op);
                if done.outcome == Outcome::Ok {
                    check_answer(scene, sight, done, get, breaches);
                }
            }
            _ => {}
        }
    }
}

/// Checks that each replica replied with a version that it held durably.
fn check_replies<'a>(
    scene: &'a Scene<'a>,
    sight: Sight<'a>,
    key: &'a Name,
    replies: &'a [Reply],
    breaches: &mut Breaches<'a>,
) {
    for Reply { node, version } in replies {
        if let Some(version) = version
            && !scene.holdings.shows(node, key, version, sight.event.lamport)
        {
            breaches.add(sight, move || {
                let message = format!("{node} returned version {version} of key `{key}` before that version was \
                     durable on the node");
                let put = |shown: &Sight<'_>| {
                    let of = (&shown.trace.node, &shown.event.what);
                    matches!(of, (at, What::Put { key: put, version: held, .. }) if at == node && put == key && held == version)
                };
                let held = scene.sights().find(put).map_or_else(
                    || format!("the trace of {node} never shows this version becoming durable"),
                    |put| format!("durable too late: {}", scene.tell(put)),
                );
                (message, vec![scene.tell(sight), held])
            });
        }
    }
}

fn check_answer<'a>(
    scene: &'a Scene<'a>,
    answer: Sight<'a>,
    done: &'a Done,
    get: Option<Open<'a>>,
    breaches: &mut Breaches<'a>,
) {
    let (r, key) = (answer.settings().r, &done.key);
    let tell_both = move || {
        get.map(|get| get.sight)
            .into_iter()
            .chain([answer])
            .map(|sight| scene.tell(sight))
            .collect()
    };
    let replies = get.map_or(&[][..], |get| get.replies);
    let n_replies = n_nodes(replies.iter());
    let newest = replies.iter().filter_map(|reply| reply.version.as_ref()).max();
    if n_replies < r {
        breaches.add(answer, move || {
            let nodes = if n_replies == 1 { "node" } else { "nodes" };
            let message = format!(
                "a get of key `{key}` completed with replies from only {n_replies} {nodes}, \
                 although R={r}"
            );
            (message, tell_both())
        });
    } else if done.version.as_ref() != newest {
        breaches.add(answer, move || {
            let word = |version: Option<_>| {
                version.map_or_else(|| "nothing".into(), |version| format!("version {version}"))
            };
            let (returned, newest) = (word(done.version.as_ref()), word(newest));
            let message = format!(
                "a get of key `{key}` returned {returned}, but the newest version in the \
                 replicas' replies was {newest}"
            );
            (message, tell_both())
        });
    } else if let (Some(get), Some(newest)) = (get, newest) {
        check_write_back(scene, answer, done, (get, newest), breaches);
    }
}

fn check_write_back<'a>(
    scene: &'a Scene<'a>,
    answer: Sight<'a>,
    done: &'a Done,
    (get, newest): (Open<'a>, &'a Version),
    breaches: &mut Breaches<'a>,
) {
    let settings = answer.settings();
    let n_holders =
        n_nodes(get.replies.iter().filter(|reply| reply.version.as_ref() == Some(newest)));
    let is_due = settings.write_back && n_holders < settings.holders_enough();
    if !is_due && get.write_back != Some(true) {
        return;
    }
    let n_durable = durable_acks(scene, answer, done, newest).len() as u64;
    if n_durable < settings.w {
        breaches.add(answer, move || {
            let message = format!(
                "a get of key `{}` returned version {newest} before the write-back was complete: \
                 {n_holders} of the {} replicas that replied had that version, and the write-back \
                 needed W={} durable copies but had only {n_durable}",
                done.key,
                n_nodes(get.replies.iter()),
                settings.w
            );
            let get = scene.tell(get.sight);
            (message, [get].into_iter().chain(unbacked(scene, answer, done, newest)).collect())
        });
    }
}

fn n_nodes<'a>(replies: impl Iterator<Item = &'a Reply>) -> u64 {
    replies.map(|reply| &reply.node).collect::<BTreeSet<_>>().len() as u64
}
