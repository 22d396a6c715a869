//! Replaces clap's spelling suggestions, which include distant and hidden names, with near misses.

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::support::spelling::near_miss;

/// Returns the visible option, value or subcommand of `command` that `error` nearly misses.
pub(crate) fn intended_argument(error: &clap::Error, command: &clap::Command) -> Option<String> {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    match (error.kind(), error.get(ContextKind::ValidValue)) {
        (ErrorKind::UnknownArgument, _) => {
            let typed = text(ContextKind::InvalidArg)?.strip_prefix("--")?;
            let options = command.get_arguments().filter(|option| !option.is_hide_set());
            near_miss(typed, options.filter_map(clap::Arg::get_long)).map(|it| format!("--{it}"))
        }
        (ErrorKind::InvalidSubcommand, _) => {
            let visible = command.get_subcommands().filter(|it| !it.is_hide_set());
            let names = visible.map(clap::Command::get_name);
            near_miss(text(ContextKind::InvalidSubcommand)?, names).map(str::to_owned)
        }
        (ErrorKind::InvalidValue, Some(ContextValue::Strings(values))) => {
            let values = values.iter().map(String::as_str);
            near_miss(text(ContextKind::InvalidValue)?, values).map(str::to_owned)
        }
        _ => None,
    }
}

/// Removes all of clap's own suggestions from `error`.
pub(crate) fn remove_suggestions(error: &mut clap::Error, command: &mut clap::Command) {
    // The usage line includes the option that clap has guessed.
    if error.remove(ContextKind::SuggestedArg).is_some() {
        error.insert(ContextKind::Usage, ContextValue::StyledStr(command.render_usage()));
    }
    error.remove(ContextKind::SuggestedValue);
    error.remove(ContextKind::SuggestedSubcommand);
    error.remove(ContextKind::Suggested);
}
