//! Takes the text out of a line that a JSON logger has written.

use serde_json::Value;

/// Where loggers put the line that they were given.
const MESSAGE_FIELDS: [&str; 5] = ["/msg", "/message", "/log", "/fields/message", "/event"];

/// The strings of a JSON line that can be part of a crash report.
#[derive(Default)]
pub(super) struct JsonLine {
    /// A message of one line. Other lines of its report may follow in later JSON lines.
    pub(super) message: Option<String>,
    /// The strings with several lines, each of which may be a whole report.
    pub(super) blocks: Vec<String>,
}

impl JsonLine {
    /// Returns whether `line` ends with an object. A time or a program's name may precede that.
    pub(super) fn is_likely(line: &str) -> bool {
        match line.as_bytes() {
            [b'{', .., b'}'] => true,
            [.., b'}'] => line.contains("{\""),
            _ => false,
        }
    }

    /// Returns whether a string in `line` may have a line break or a tab, as a stack trace has.
    pub(super) fn has_escaped_space(line: &str) -> bool {
        let bytes = line.as_bytes();
        memchr::memchr_iter(b'\\', bytes).any(|at| matches!(bytes.get(at + 1), Some(b'n' | b't')))
    }

    pub(super) fn parse(line: &str) -> Option<JsonLine> {
        let (prefix, object) = line.split_at(line.find("{\"")?);
        let fields: Value = crate::support::codec::from_json(object).ok()?;
        let mut decoded = JsonLine::default();
        decoded.collect_blocks(&fields);
        // After a prefix, the object may also be a value in a plain message.
        if prefix.is_empty() {
            let mut texts = MESSAGE_FIELDS.iter().filter_map(|it| fields.pointer(it)?.as_str());
            decoded.message = texts.find(|it| !has_several_lines(it)).map(str::to_owned);
        }
        let has_text = decoded.message.is_some() || !decoded.blocks.is_empty();
        has_text.then_some(decoded)
    }

    fn collect_blocks(&mut self, value: &Value) {
        match value {
            Value::String(text) if has_several_lines(text) => self.blocks.push(text.clone()),
            Value::Array(items) => self.collect_blocks_of_list(items),
            Value::Object(fields) => {
                for field in fields.values() {
                    self.collect_blocks(field);
                }
            }
            _ => {}
        }
    }

    /// Some loggers write a trace as a list of its lines.
    fn collect_blocks_of_list(&mut self, items: &[Value]) {
        let lines = Vec::from_iter(items.iter().filter_map(Value::as_str));
        if lines.len() > 1 {
            self.blocks.push(lines.join("\n"));
            return;
        }
        for item in items {
            self.collect_blocks(item);
        }
    }
}

fn has_several_lines(text: &str) -> bool {
    text.trim_end().contains('\n')
}
