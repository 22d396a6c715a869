//! Puts back into a witness what normalisation took out, so that it quotes the file.

use super::{SHOWN_CHARS_MAX, Witness};
use crate::escape::visible;
use crate::history::History;
use crate::history::operation::Outcome;

/// Most operations whose fields are quoted.
const QUOTED_MAX: usize = 8;

impl Witness {
    /// The witness with the values as the file has them, and with the fields that gave its operations
    /// their meaning.
    pub(crate) fn quoting_file(mut self, history: &History) -> Witness {
        let Some(annotations) = history.annotations() else { return self };
        let (mut quotes, mut is_respelled) = (Vec::new(), false);
        for shown in self.operations.iter_mut().filter(|shown| shown.folded == 0) {
            if let Some((argument, result)) =
                annotations.recorded_values(shown.invoke_line, shown.process)
            {
                let [argument, result] =
                    [argument, result].map(|it| history.value(it).into_owned());
                let shows_result =
                    shown.outcome == Outcome::Ok && (shown.f == "read" || shown.asked.is_some());
                shown.asked = shown.asked.as_ref().map(|_| argument.clone());
                shown.value = if shows_result { result } else { argument };
                is_respelled = true;
            }
            let mut operations = history.operations.iter().take(if quotes.len() < QUOTED_MAX {
                usize::MAX
            } else {
                0
            });
            let operation = operations
                .find(|it| (it.invoke_line(), it.process) == (shown.invoke_line, shown.process));
            let Some(operation) = operation else { continue };
            let fields = history.extra_fields(operation);
            let fields = fields.filter(|(name, json)| {
                annotations.applied_fields.contains(*name) && *json != "null"
            });
            let mut fields: Vec<String> = fields
                .map(|(name, json)| {
                    format!("{} {}", visible(name, SHOWN_CHARS_MAX), visible(json, SHOWN_CHARS_MAX))
                })
                .collect();
            fields.dedup();
            let detail = annotations.detail(operation);
            if fields.is_empty() && detail.is_some_and(|detail| detail.requires_presence) {
                fields.push("a delete that reports that the key existed".to_owned());
            }
            if !fields.is_empty() {
                quotes.push(format!("line {} has {}", shown.invoke_line, fields.join(", ")));
            }
        }
        let respelled =
            "values are compared without their wrapping or spelling, as with `--values alike`";
        self.because.extend(quotes.into_iter().chain(is_respelled.then(|| respelled.to_owned())));
        self
    }
}
