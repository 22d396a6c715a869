//! A brute-force oracle that tries every order of a small history.

use crate::history::History;

/// An operation of a small test history, in the form that the brute-force oracle uses.
#[derive(Debug, Clone)]
pub(super) struct BruteForceOp {
    pub(super) process: u64,
    pub(super) f: &'static str,
    pub(super) argument: String,
    pub(super) invoked: u64,
    /// `None` for an unknown outcome.
    pub(super) returned: Option<u64>,
    pub(super) observed: String,
}

impl BruteForceOp {
    pub(super) fn new(
        process: u64,
        f: &'static str,
        invoked: u64,
        returned: Option<u64>,
    ) -> BruteForceOp {
        BruteForceOp {
            process,
            f,
            argument: "null".to_owned(),
            invoked,
            returned,
            observed: "null".to_owned(),
        }
    }
}

/// Builds a history from `ops`. No process may have two operations pending at once.
pub(super) fn history_from_ops(ops: &[BruteForceOp]) -> History {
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
        line(op.invoked, "invoke", &op.argument);
        if let Some(ended) = op.returned {
            line(ended, "ok", &op.observed);
        }
    }
    lines.sort_by_key(|(time, completes, _)| (*time, *completes));
    let lines: Vec<String> = lines.into_iter().map(|(.., line)| line).collect();
    History::read(lines.join("\n").as_bytes()).expect("a history")
}

/// Returns whether `ops` are linearizable from `state` under the transition function `step`.
/// Operations of unknown outcome may be omitted.
pub(super) fn has_linearization<S: Clone>(
    ops: &[BruteForceOp],
    state: &S,
    step: &impl Fn(&S, &BruteForceOp) -> Option<S>,
) -> bool {
    let Some(first_end) = ops.iter().filter_map(|op| op.returned).min() else { return true };
    (0..ops.len()).filter(|&next| ops[next].invoked <= first_end).any(|next| {
        let left = [&ops[..next], &ops[next + 1..]].concat();
        step(state, &ops[next]).is_some_and(|state| has_linearization(&left, &state, step))
    })
}
