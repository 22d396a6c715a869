//! Decides whether a statement in the setting `session` changes only its own session.
//!
//! The grammar is a subset of `SET` in PostgreSQL and MySQL. Text that the two would split into
//! different tokens, or that a server may execute although it looks like a comment, is refused.

/// The first words of the forms of `SET` that have no assignment, such as `SET NAMES utf8mb4`.
const PHRASES: &str = "authorization character characteristics charset constraints names role schema time \
     transaction xml";

/// The operators that are words.
const OPERATORS: &str = "and binary collate div is like mod not or xor";

fn is_in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || "_.@".contains(character)
}

/// Splits a statement into words, quoted text and operators, and drops plain comments.
fn tokenize(mut text: &str) -> Option<Vec<&str>> {
    let mut tokens = Vec::new();
    while let Some(first) = text.trim_ascii_start().chars().next() {
        text = text.trim_ascii_start();
        let (token, rest) = text.split_at(match first {
            '/' if text.starts_with("/*") => text[2..].find("*/")? + 4,
            '-' if text.starts_with("--") => text.find(['\r', '\n']).unwrap_or(text.len()),
            '#' => text.find(['\r', '\n']).unwrap_or(text.len()),
            '\'' | '"' | '`' => text[1..].find(first)? + 2,
            ':' if text.starts_with(":=") => 2,
            '=' | ',' | '+' | '-' | '*' | '/' | '%' | '|' | '&' | '^' | '~' | '<' | '>' => 1,
            // PostgreSQL's quotes are a word to MySQL, so they may hold only a word.
            '$' => {
                text.strip_prefix("$$")?
                    .split_once("$$")
                    .filter(|it| it.0.chars().all(is_in_word))?
                    .0
                    .len()
                    + 4
            }
            _ if is_in_word(first) => text.find(|it| !is_in_word(it)).unwrap_or(text.len()),
            _ => return None,
        });
        let is_comment = ["/*", "--", "#"].iter().any(|start| token.starts_with(start));
        let is_ambiguous = match first {
            // Versioned comments have a `!`, hints a `+`, and only PostgreSQL nests comments.
            '/' if is_comment => token[2..].contains(['!', '+']) || token[2..].contains("/*"),
            // MySQL needs a space after `--`, and does not end the line at a carriage return.
            '-' | '#' if is_comment => {
                (first == '-' && !token.starts_with("-- "))
                    || rest.trim_start_matches('\r').starts_with(|it| it != '\n')
            }
            // In some character sets, a backtick can be the second byte of a character.
            _ => token.contains('\\') || (first == '`' && !token.is_ascii()),
        };
        if is_ambiguous {
            return None;
        }
        tokens.extend((!is_comment).then_some(token));
        text = rest;
    }
    Some(tokens)
}

/// Returns whether `name` is a user variable, or a setting with the scope of the session.
fn is_session_variable(name: &str) -> bool {
    match name.strip_prefix("@@").and_then(|it| it.split_once('.')) {
        Some((scope, _)) => ["session", "local"].contains(&scope),
        None => !["password", "global", "persist", "persist_only"].contains(&name),
    }
}

/// Returns whether `tokens` are literals and operators. Two words in a row are syntax, as in
/// MariaDB's `NEXT VALUE FOR`, which changes a sequence just as `.nextval` does.
fn is_plain_value(tokens: &[&str]) -> bool {
    let is_operand = |token: &&str| {
        token.starts_with(is_in_word) && !OPERATORS.split(' ').any(|it| it == *token)
    };
    !tokens.windows(2).any(|pair| pair.iter().all(is_operand))
        && !tokens.iter().any(|token| token.ends_with("nextval") || ["=", ":="].contains(token))
}

pub(super) fn changes_only_session(statement: &str) -> bool {
    let statement = statement.to_ascii_lowercase();
    let tokens = tokenize(&statement).unwrap_or_default();
    let ["set", items @ ..] = &tokens[..] else { return false };
    items.split(|token| *token == ",").enumerate().all(|(index, item)| {
        let is_assignment = item.iter().any(|token| ["=", ":="].contains(token));
        match item.strip_prefix(&["session"]).or(item.strip_prefix(&["local"])).unwrap_or(item) {
            [name, "=" | ":=" | "to", value @ ..] => {
                is_session_variable(name) && is_plain_value(value)
            }
            ["@", _, "=" | ":=", value @ ..] => is_plain_value(value),
            [_, "from", "current"] => true,
            // Only the first item decides the kind of statement. The others continue a list.
            [word, ..] if !is_assignment => index > 0 || PHRASES.split(' ').any(|it| it == *word),
            _ => false,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_session_statements_are_accepted() {
        for statement in [
            "set synchronous_commit = off",
            "SET SESSION innodb_lock_wait_timeout=5, @@session.sql_mode='', @@wsrep_sync_wait=1",
            "set search_path to \"$user\", app, public",
            "set local app.tenant = 'it''s global (really)'",
            "set @a := -1, @b = @a * 2, `sql_mode` = default",
            "set names utf8mb4 collate utf8mb4_bin, time_zone = '+00:00'",
            "set time zone interval '+02:00' hour to minute",
            "set session characteristics as transaction isolation level serializable, read write",
            "set session transaction read write",
            "set role app",
            "set @a = 7 % 2, @b = 1 div 2, @c = true and not false, @'d e' = 'x' collate utf8_bin",
            "set application_name = $$a$$",
            "set work_mem from current",
            "set session authorization 'app'",
            "set /* why */ work_mem = '8MB' -- global, it's not\r\n",
            "set sort_buffer_size = 1 << 20 # bytes",
        ] {
            assert!(changes_only_session(statement), "{statement}");
        }
    }

    #[test]
    fn statements_that_may_reach_beyond_the_session_are_refused() {
        for statement in [
            "set global a = 1",
            "set /*!80000global*/ max_connections=177",
            "set /*M!100000 global*/ a=1",
            "set a = 1 /*!, global b = 2 */",
            "set a = 1, persist b = 2",
            "set names utf8, global b = 2",
            "set @@global.a = 1",
            "set @@ global . a = 1",
            "set @@`global`.a = 1",
            "set @@persist_only.a = 1",
            "set global`a`=1",
            "set @a = 'x\\'', global b = 1 -- '",
            "set @a = 1 --1, global b = 1",
            "set @a = 1 -- \r'\n, global b = 1 -- '",
            "set /* /* */ a = ' */ cluster setting b = 1 --'",
            "set @a = next value for s",
            "set @a = s.nextval",
            "set @a = $$, global b = 1 -- $$",
            "set @a = sleep(9)",
            "set password = 'x'",
            "set password for app = 'x'",
            "set default role all to app",
            "set resource group slow for 1, 2",
            "set cluster setting a = 1",
            "set statement a = 1 for delete from t",
            "alter system reset all",
            "set",
        ] {
            assert!(!changes_only_session(statement), "{statement}");
        }
    }
}
