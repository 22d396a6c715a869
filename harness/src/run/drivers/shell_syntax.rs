//! Finds the pipelines in a command of a POSIX shell (XCU 2.9.2 and 2.10).
//!
//! It reads only as much of the grammar as tells where each stage begins and ends. Command
//! substitutions are part of a word, so their pipelines are not found.

use std::ops::Range;

/// The positions of a pipeline's stages in the command. It has at least two.
pub(super) type PipelineStages = Vec<Range<usize>>;

/// Longer operators come before their prefixes.
const OPERATORS: [&str; 9] = ["&&", "||", ";;", "|", "&", ";", "(", ")", "\n"];

/// Syntax that means something else if `/bin/sh` is Bash.
const AMBIGUOUS_OPERATORS: [&str; 7] = ["&>", "|&", ";&", ";;&", "((", "[[", "<<<"];

/// Returns the pipelines of `command`, except those that run in the background or are followed by
/// `|| true`. Returns `None` if the syntax is invalid or not that of POSIX.
pub(super) fn find_pipelines(command: &str) -> Option<Vec<PipelineStages>> {
    let tokens = split_into_tokens(command)?;
    let mut parser = ShellParser { command, tokens, next: 0, pipelines: Vec::new() };
    parser.read_list()?;
    if parser.peek().is_some() {
        return None;
    }
    Some(parser.pipelines)
}

/// Returns the words and operators of `command`, without comments and here-documents.
fn split_into_tokens(command: &str) -> Option<Vec<Range<usize>>> {
    let mut tokens = Vec::new();
    let mut delimiters: Vec<String> = Vec::new();
    let mut at = 0;
    while at < command.len() {
        let rest = &command[at..];
        if rest.starts_with([' ', '\t']) {
            at += 1;
        } else if rest.starts_with("\\\n") {
            at += 2;
        } else if rest.starts_with('#') {
            at += rest.find('\n').unwrap_or(rest.len());
        } else if AMBIGUOUS_OPERATORS.iter().any(|operator| rest.starts_with(operator)) {
            return None;
        } else if let Some(operator) = OPERATORS.iter().find(|it| rest.starts_with(**it)) {
            tokens.push(at..at + operator.len());
            at += operator.len();
            if *operator == "\n" {
                for delimiter in delimiters.drain(..) {
                    at += here_document_length(&command[at..], &delimiter)?;
                }
            }
        } else if let Some(after) = rest.strip_prefix("<<") {
            let word = after.trim_start_matches('-').trim_start_matches([' ', '\t']);
            let length = word_length(word.as_bytes())?;
            delimiters.push(word[..length].replace(['\'', '"', '\\'], ""));
            let end = command.len() - word.len() + length;
            tokens.push(at..end);
            at = end;
        } else {
            let end = at + word_length(rest.as_bytes())?;
            tokens.push(at..end);
            at = end;
        }
    }
    Some(tokens)
}

fn here_document_length(text: &str, delimiter: &str) -> Option<usize> {
    let mut length = 0;
    for line in text.split_inclusive('\n') {
        length += line.len();
        if line.trim_start_matches('\t').trim_end_matches('\n') == delimiter {
            return Some(length);
        }
    }
    None
}

/// Redirections such as `2>&1` count as words.
fn word_length(text: &[u8]) -> Option<usize> {
    let mut at = 0;
    loop {
        match &text[at..] {
            [] | [b' ' | b'\t' | b'\n' | b'|' | b'&' | b';' | b'(' | b')', ..] => return Some(at),
            [b'<', b'<', ..] => return Some(at),
            [b'>', b'&' | b'|', ..] | [b'<', b'&', ..] => at += 2,
            rest => at += unit_length(rest, false)?,
        }
    }
}

/// Returns the length of the quotation, expansion or single byte with which `text` begins.
fn unit_length(text: &[u8], is_in_double_quotes: bool) -> Option<usize> {
    match text {
        [] | [b'\\'] => None,
        [b'\\', ..] => Some(2),
        [b'$', b'\'', ..] if !is_in_double_quotes => None,
        [b'\'', rest @ ..] if !is_in_double_quotes => {
            Some(rest.iter().position(|byte| *byte == b'\'')? + 2)
        }
        [b'"', ..] => length_up_to(text, b'"', true),
        [b'`', ..] => length_up_to(text, b'`', false),
        [b'(', ..] if !is_in_double_quotes => length_up_to(text, b')', false),
        [b'$', b'(', ..] => Some(1 + length_up_to(&text[1..], b')', false)?),
        [b'$', b'{', ..] => Some(1 + length_up_to(&text[1..], b'}', is_in_double_quotes)?),
        _ => Some(1),
    }
}

/// Returns the length of `text` from its opening byte to the matching `closing` one.
fn length_up_to(text: &[u8], closing: u8, is_in_double_quotes: bool) -> Option<usize> {
    let mut at = 1;
    while *text.get(at)? != closing {
        at += unit_length(&text[at..], is_in_double_quotes)?;
    }
    Some(at + 1)
}

/// A recursive-descent parser. Each method returns `None` at a syntax error.
struct ShellParser<'a> {
    command: &'a str,
    tokens: Vec<Range<usize>>,
    next: usize,
    pipelines: Vec<PipelineStages>,
}

impl<'a> ShellParser<'a> {
    fn peek(&self) -> Option<&'a str> {
        Some(&self.command[self.tokens.get(self.next)?.clone()])
    }

    /// Skips the next token and returns true, if it is one of `texts`.
    fn accept(&mut self, texts: &[&str]) -> bool {
        let is_accepted = self.peek().is_some_and(|token| texts.contains(&token));
        self.next += usize::from(is_accepted);
        is_accepted
    }

    fn expect(&mut self, text: &str) -> Option<()> {
        self.accept(&[text]).then_some(())
    }

    fn skip_newlines(&mut self) {
        while self.accept(&["\n"]) {}
    }

    fn skip_past(&mut self, text: &str) -> Option<()> {
        while !self.accept(&[text]) {
            self.peek()?;
            self.next += 1;
        }
        Some(())
    }

    /// Reads commands up to the end, or to a token that ends a part of a compound command.
    fn read_list(&mut self) -> Option<()> {
        const ENDS: [&str; 10] =
            ["}", ")", ";;", "then", "elif", "else", "fi", "do", "done", "esac"];
        loop {
            self.skip_newlines();
            if self.peek().is_none_or(|token| ENDS.contains(&token)) {
                return Some(());
            }
            let n_earlier = self.pipelines.len();
            self.read_pipeline()?;
            while let Some(operator @ ("&&" | "||")) = self.peek() {
                self.next += 1;
                self.skip_newlines();
                if operator == "||" && matches!(self.peek(), Some("true" | ":")) {
                    self.pipelines.truncate(n_earlier);
                }
                self.read_pipeline()?;
            }
            if self.accept(&["&"]) {
                self.pipelines.truncate(n_earlier);
            } else if !self.accept(&[";", "\n"]) {
                return Some(());
            }
        }
    }

    fn read_pipeline(&mut self) -> Option<()> {
        self.accept(&["!"]);
        let mut stages = Vec::new();
        loop {
            let start = self.tokens.get(self.next)?.start;
            self.read_command()?;
            stages.push(start..self.tokens[self.next - 1].end);
            if !self.accept(&["|"]) {
                break;
            }
            self.skip_newlines();
        }
        if stages.len() > 1 {
            self.pipelines.push(stages);
        }
        Some(())
    }

    fn read_command(&mut self) -> Option<()> {
        let first = self.peek()?;
        self.next += 1;
        match first {
            "{" => self.read_parts(&[], "}")?,
            "(" => self.read_parts(&[], ")")?,
            "if" => self.read_parts(&["then", "elif", "else"], "fi")?,
            "while" | "until" => self.read_parts(&["do"], "done")?,
            "for" => {
                self.skip_past("do")?;
                self.read_parts(&[], "done")?;
            }
            "case" => self.read_cases()?,
            "function" | "time" | "select" | "coproc" => return None,
            _ if OPERATORS.contains(&first) => return None,
            _ if self.accept(&["("]) => {
                // The definition of a function.
                self.expect(")")?;
                self.skip_newlines();
                return self.read_command();
            }
            _ => {
                while self.peek().is_some_and(|token| !OPERATORS.contains(&token)) {
                    self.next += 1;
                }
            }
        }
        // Only redirections can follow a compound command.
        while let Some(redirection) = self.peek().filter(|token| token.contains(['<', '>'])) {
            self.next += if redirection.ends_with(['<', '>', '&', '|']) { 2 } else { 1 };
        }
        (self.next <= self.tokens.len()).then_some(())
    }

    fn read_parts(&mut self, separators: &[&str], end: &str) -> Option<()> {
        self.read_list()?;
        while self.accept(separators) {
            self.read_list()?;
        }
        self.expect(end)
    }

    fn read_cases(&mut self) -> Option<()> {
        self.skip_past("in")?;
        loop {
            self.skip_newlines();
            if self.accept(&["esac"]) {
                return Some(());
            }
            self.skip_past(")")?;
            self.read_list()?;
            self.accept(&[";;"]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the stages of each pipeline, joined by ` ¦ `.
    fn stages(command: &str) -> Option<Vec<String>> {
        let join = |stages: PipelineStages| {
            Vec::from_iter(stages.into_iter().map(|stage| &command[stage])).join(" ¦ ")
        };
        Some(find_pipelines(command)?.into_iter().map(join).collect())
    }

    #[test]
    fn each_stage_is_found_whatever_surrounds_it() {
        for (command, expected) in [
            ("cd é && a 2>&1|b >|x; c", &["a 2>&1 ¦ b >|x"][..]),
            ("a '|' \"$(b | c \")\")\" \\| `d|e` ${f:-|} # g | h", &[]),
            ("! a \\\n -x |\n b # it's", &["a \\\n -x ¦ b"]),
            ("{ a | b; } 2> x | (c)", &["a ¦ b", "{ a | b; } 2> x ¦ (c)"]),
            ("if a | b; then c; else d | e; fi", &["a ¦ b", "d ¦ e"]),
            (
                "for i in 1 2; do a $((i | 1)); done | b",
                &["for i in 1 2; do a $((i | 1)); done ¦ b"],
            ),
            ("case $1 in x|y) a | b;; (*) c; esac", &["a ¦ b"]),
            ("f() { a | b; }\nf", &["a ¦ b"]),
            ("a <<'END' | b\nit's | not\nEND\nc | d", &["a <<'END' ¦ b", "c ¦ d"]),
            ("a | b || exit 1", &["a ¦ b"]),
            ("a | b || true; { c | d; } || :; e | f & wait", &[]),
        ] {
            assert_eq!(stages(command).unwrap(), expected, "{command}");
        }
    }

    #[test]
    fn a_command_with_other_syntax_is_left_alone() {
        for command in
            ["a | ", "a 'b | c", "a &> x | b", "diff <(a) b | c", "a | b; fi", "{ a; } >"]
        {
            assert_eq!(stages(command), None, "{command}");
        }
    }
}
