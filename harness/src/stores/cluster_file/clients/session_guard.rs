//! Decides whether a statement in the setting `session` changes only its own session.
//!
//! The grammar is a subset of `SET` in PostgreSQL and MySQL. Servers disagree about where some quotes
//! and comments end, so from such a token on, no text may look like more than a session setting.

/// The first words of the forms of `SET` that have no assignment, such as `SET NAMES utf8mb4`.
const PHRASES: &str = "authorization character characteristics charset constraints names role schema time \
     transaction xml";

/// The text without which the rest of a statement can reach neither a function nor the server.
const FAR_REACHING: &str = "( @@ global next password persist role";

fn is_in_word(it: char) -> bool {
    it.is_alphanumeric() || "_.@$".contains(it) || !(it.is_ascii() || it.is_whitespace())
}

/// Returns the length of the quoted text at the start of `text`. A backslash escapes a quote if
/// another one follows.
fn quoted_length(text: &str, quote: char) -> Option<usize> {
    let unescaped = text[1..].replace(r"\\", "  ").replace(&format!(r"\{quote}"), "  ");
    Some(unescaped.find(quote).or(text[1..].find(quote))? + 2)
}

/// Splits a statement into words, quoted text and operators, and drops comments.
fn tokenize(mut text: &str) -> Option<Vec<&str>> {
    let mut tokens = Vec::new();
    while let Some(first) = text.trim_ascii_start().chars().next() {
        text = text.trim_ascii_start();
        let is_comment = ["/*", "--", "#"].iter().any(|start| text.starts_with(start));
        let (token, rest) = text.split_at(match first {
            '/' if is_comment => text[2..].find("*/")? + 4,
            _ if is_comment => text.find(['\r', '\n']).unwrap_or(text.len()),
            '\'' | '"' | '`' => quoted_length(text, first)?,
            ':' if text.starts_with(":=") => 2,
            '$' => {
                let (tag, quoted) = text.split_at(text[1..].find('$')? + 2);
                quoted.find(tag)? + 2 * tag.len()
            }
            _ if "=,+-*/%|&^~<>!:".contains(first) => 1,
            _ if is_in_word(first) => text.find(|it| !is_in_word(it)).unwrap_or(text.len()),
            _ => return None,
        });
        let is_ambiguous = match first {
            // Versioned comments have a `!`, hints a `+`, and only PostgreSQL nests comments.
            '/' if is_comment => {
                token.chars().take(4).any(|it| "!+".contains(it)) || token[2..].contains("/*")
            }
            // MySQL needs a space after `--`, and does not end the line at a carriage return.
            '-' | '#' if is_comment => {
                (first == '-' && !token.starts_with("-- "))
                    || rest.trim_start_matches('\r').starts_with(|it| it != '\n')
            }
            // PostgreSQL's dollar quotes are part of a word to MySQL.
            '$' => !token.chars().all(is_in_word),
            // In some character sets, a backtick can be the second byte of a character.
            _ if !token.is_ascii() && (first == '`' || rest.starts_with('`')) => true,
            _ => token.contains('\\'),
        };
        // A comment after `SET` could hide the kind of the statement.
        let may_hide = (is_comment && tokens.len() < 2)
            || FAR_REACHING.split(' ').any(|it| text.replace("@@session.", "").contains(it));
        if is_ambiguous && may_hide {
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

/// Returns whether an expression leaves sequences alone. MariaDB needs no function to advance one:
/// it has `NEXT VALUE FOR` and `.nextval`.
fn is_plain_value(tokens: &[&str]) -> bool {
    !tokens.windows(2).any(|pair| pair[0].ends_with("next"))
        && !tokens.iter().any(|it| *it == "for" || it.trim_matches(['`', '"']).ends_with("nextval"))
}

pub(in crate::stores::cluster_file) fn changes_only_session(statement: &str) -> bool {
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
            "set application_name = 'größe 한국어'",
            "set search_path to größe, 한국어, a$b",
            "set @größe = 1, @`é` = 2",
            "set sql_mode = _utf8mb4'ANSI'",
            "set @a = _utf8mb4 x'41', @b = _binary 0x41, @c = n'é' collate utf8_bin",
            r"set @a = 'it\'s', @b = 'C:\\', @@session.sql_mode = ''",
            r"set application_name = e'a\tb'",
            r"set app.dir = 'C:\'",
            "set application_name = $x$my app's$x$",
            "set @a = case when 1 != 2 then 3 else 4 end, @b = current_date + interval 1 day",
            "set /* a + b! */ work_mem = '8MB' --why",
            "set names utf8mb4 /*!50503 collate utf8mb4_bin */",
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
            "set @a = s.`nextval`",
            "set @a = next /*! value for */ s",
            r"set @a = 'x\', global b = 1 -- '",
            r"set @a = 'x\' + sleep(9) -- '",
            "set @`한` = '` = 1, global b = 1 -- '",
            "set @a = @한`, global b = 1 -- `",
            "set global\u{a0}a = 1",
            "set /*T! config tikv */ a = 1",
            "set @a = 1 /*!, @@instance.b = 2 */",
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
