//! Splits a command line into arguments without a shell, because container images with a single
//! static binary have no shell.

/// A program and its arguments, before variable expansion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::stores::cluster_file) struct ArgvTemplate(Vec<ArgumentTemplate>);

/// The segments of one argument, each with a flag for whether variables in it are expanded.
type ArgumentTemplate = Vec<(String, bool)>;

impl ArgvTemplate {
    /// Builds a command line from literal arguments, in which no variables are expanded.
    pub(in crate::stores::cluster_file) fn from_literals(
        args: impl Iterator<Item = String>,
    ) -> ArgvTemplate {
        ArgvTemplate(args.map(|word| vec![(word, false)]).collect())
    }

    /// Returns the program name, without expanding variables.
    pub(in crate::stores::cluster_file) fn program(&self) -> Option<String> {
        Some(self.0.first()?.iter().map(|(text, _)| text.as_str()).collect())
    }

    /// Returns the arguments, with `fill` applied to each segment that allows variable expansion.
    pub(in crate::stores::cluster_file) fn expand(
        &self,
        fill: impl Fn(&str) -> String,
    ) -> Vec<String> {
        let part =
            |(text, expands): &(String, bool)| if *expands { fill(text) } else { text.clone() };
        self.0.iter().map(|word| word.iter().map(part).collect()).collect()
    }
}

/// Splits `line` by shell quoting rules and drops a leading `exec`.
///
/// # Errors
/// The first construct that needs a real shell, such as `|` or `$(`.
pub(in crate::stores::cluster_file) fn split(line: &str) -> Result<ArgvTemplate, String> {
    let (mut words, mut word): (Vec<ArgumentTemplate>, Option<ArgumentTemplate>) =
        (Vec::new(), None);
    let mut chars = line.trim().chars().peekable();
    while let Some(c) = chars.next() {
        let mut put = |text: String, expands: bool| {
            let parts = word.get_or_insert_default();
            match parts.last_mut() {
                Some((last, same)) if *same == expands => last.push_str(&text),
                _ => parts.push((text, expands)),
            }
        };
        match c {
            quote @ ('\'' | '"') => {
                let mut text = String::new();
                loop {
                    match chars.next() {
                        None => return Err(quote.into()),
                        Some(end) if end == quote => break,
                        Some('`') if quote == '"' => return Err("`".into()),
                        Some('\\') if quote == '"' => text.extend(chars.next()),
                        Some(other) => text.push(other),
                    }
                }
                if quote == '"' && text.contains("$(") {
                    return Err("$(".into());
                }
                put(text, quote == '"');
            }
            // The line goes on.
            '\\' if chars.peek() == Some(&'\n') => drop(chars.next()),
            '\\' => put(chars.next().map(String::from).unwrap_or_default(), false),
            '$' if chars.peek() == Some(&'(') => return Err("$(".into()),
            '\n' => return Err("a second line".into()),
            ';' | '&' | '|' | '<' | '>' | '(' | ')' | '`' | '*' | '?' | '[' => {
                return Err(c.into());
            }
            c if c.is_whitespace() => words.extend(word.take()),
            c => put(c.into(), true),
        }
    }
    words.extend(word);
    if words.first().is_some_and(|first| *first == [("exec".to_owned(), true)]) {
        words.remove(0);
    }
    Ok(ArgvTemplate(words))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn argv(line: &str) -> Vec<String> {
        split(line).expect("it needs no shell").expand(|text| text.replace("$IP", "10.0.0.1"))
    }

    #[test]
    fn a_line_is_split_as_a_shell_does() {
        assert_eq!(argv(" exec /etcd --name=$IP  -x "), ["/etcd", "--name=10.0.0.1", "-x"]);
        assert_eq!(argv("a \\\n  b"), ["a", "b"]);
        assert_eq!(argv("a 'b $IP'\"c $IP\" \\$IP ''"), ["a", "b $IPc 10.0.0.1", "$IP", ""]);
    }

    #[test]
    fn what_needs_a_shell_is_named() {
        for (line, construct) in [
            ("a && b", "&"),
            ("a > b", ">"),
            ("a $(b)", "$("),
            ("a \"$(b)\"", "$("),
            ("a\nb", "a second line"),
            ("a 'b", "'"),
            ("a *", "*"),
        ] {
            assert_eq!(split(line), Err(construct.to_owned()), "{line}");
        }
    }
}
