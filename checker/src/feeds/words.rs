//! Formats feeds, events and operations for violation messages and evidence.

use super::context::Context;
use crate::escape::visible;
use crate::history::feeds::{Content, Item, Opening, What};
use crate::seconds::with_digits;

/// Maximum length of a name or value in a message, in characters.
const CHARS_MAX: usize = 60;

/// Formats a count with its noun, such as `1 event` or `2 events`.
pub(super) fn plural(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Names a subscription, such as `the change feed of w1 on n2`.
pub(super) fn feed(opening: &Opening) -> String {
    let node = opening.node.as_ref().map(|node| format!(" on {}", visible(node, CHARS_MAX)));
    format!(
        "the change feed of {}{}",
        visible(&opening.process, CHARS_MAX),
        node.unwrap_or_default()
    )
}

pub(super) fn key(context: &Context<'_>, key: u32) -> String {
    visible(context.written.names.key_name(key), CHARS_MAX)
}

/// Formats a change, such as `` `k3` = 17 at revision 12 ``.
pub(super) fn change(
    context: &Context<'_>,
    changed: u32,
    value: Content,
    revision: Option<i64>,
) -> String {
    let key = key(context, changed);
    let what = match value {
        Content::Null => format!("the delete of `{key}`"),
        Content::UNSTATED => format!("a change to `{key}`"),
        _ => format!("`{key}` = {}", visible(&context.written.names.value_text(value), CHARS_MAX)),
    };
    match revision {
        Some(revision) => format!("{what} at revision {revision}"),
        None => what,
    }
}

/// Formats an event or a bookmark.
pub(super) fn event(context: &Context<'_>, item: &Item) -> String {
    match item.what {
        What::Event { key, value, .. } => change(context, key, value, item.revision),
        What::Bookmark => format!("the bookmark at revision {}", item.revision.unwrap_or_default()),
    }
}

/// Formats an event or a bookmark with its line number.
pub(super) fn item(context: &Context<'_>, item: &Item) -> String {
    format!("line {}: {}", item.line, event(context, item))
}

/// Formats an event or a bookmark with its line number and arrival time.
pub(super) fn arrival(context: &Context<'_>, arrived: &Item) -> String {
    format!("{} arrived at {}", item(context, arrived), with_digits(arrived.time_ns, 6))
}

/// Formats a client operation with its line number, invocation time and completion time.
pub(super) fn operation(context: &Context<'_>, number: u32) -> String {
    let (history, operation) = (context.history, context.operation(number));
    let f = history.function(operation);
    let value = if matches!(f, "read" | "get" | "txn") {
        operation.observed().unwrap_or(operation.argument)
    } else {
        operation.argument
    };
    let key = history.key(operation).map(|key| format!(" `{}`", visible(key, CHARS_MAX)));
    let ended = operation
        .returned_ns()
        .map_or("never returned".to_owned(), |ns| format!("returned at {}", history.moment(ns, 6)));
    format!(
        "line {}: {}{} {} was invoked at {} and {ended}",
        operation.invoke_line(),
        visible(f, CHARS_MAX),
        key.unwrap_or_default(),
        visible(&history.shown_value(value), CHARS_MAX),
        history.moment(operation.invoked_ns, 6),
    )
}
