//! A brute-force oracle that tries every order of a small history.

use crate::history::History;

/// An operation of a small test history, in the form that the brute-force oracle uses.
#[derive(Debug, Clone)]
pub(super) struct Op {
    pub(super) process: u64,
    pub(super) f: &'static str,
    pub(super) argument: String,
    pub(super) began: u64,
    /// `None` for an unknown outcome.
    pub(super) ended: Option<u64>,
    pub(super) seen: String,
}

impl Op {
    pub(super) fn new(process: u64, f: &'static str, began: u64, ended: Option<u64>) -> Op {
        Op { process, f, argument: "null".to_owned(), began, ended, seen: "null".to_owned() }
    }
}

/// Builds a history from `ops`. No process may have two operations pending at once.
pub(super) fn history(ops: &[Op]) -> History {
    let mut lines: Vec<(u64, bool, String)> = Vec::new();
    for op in ops {
        let mut line = |time: u64, kind: &str, value: &str| {
            let (process, f) = (op.process, op.f);
            lines.push((
                time,
                kind != "invoke",
                format!(
                    r#"{{"time":{time},"type":"{kind}","process":{process},"f":"{f}","value":{value}}}"#
                ),
            ));
        };
        line(op.began, "invoke", &op.argument);
        if let Some(ended) = op.ended {
            line(ended, "ok", &op.seen);
        }
    }
    lines.sort_by_key(|(time, completes, _)| (*time, *completes));
    let lines: Vec<String> = lines.into_iter().map(|(.., line)| line).collect();
    History::read(lines.join("\n").as_bytes()).expect("a history")
}

/// Returns whether `ops` are linearizable from `state` under the transition function `step`.
/// Operations of unknown outcome may be omitted.
pub(super) fn has_order<S: Clone>(
    ops: &[Op],
    state: &S,
    step: &impl Fn(&S, &Op) -> Option<S>,
) -> bool {
    let Some(first_end) = ops.iter().filter_map(|op| op.ended).min() else { return true };
    (0..ops.len()).filter(|&next| ops[next].began <= first_end).any(|next| {
        let left = [&ops[..next], &ops[next + 1..]].concat();
        step(state, &ops[next]).is_some_and(|state| has_order(&left, &state, step))
    })
}
