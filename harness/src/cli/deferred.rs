//! Wraps the arguments of a subcommand, which clap builds only when that subcommand is used.

use std::ops::Deref;

use clap::builder::Resettable;
use clap::{ArgMatches, Args, Command, Error, FromArgMatches};

/// A wrapper for a subcommand's clap arguments. It stops clap from replacing the subcommand's help
/// text with the doc comment of `T`.
#[derive(Debug)]
pub(super) struct DeferredArgs<T>(T);

impl<T> Deref for DeferredArgs<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: FromArgMatches> FromArgMatches for DeferredArgs<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        T::from_arg_matches(matches).map(DeferredArgs)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.0.update_from_arg_matches(matches)
    }
}

impl<T: Args> Args for DeferredArgs<T> {
    fn augment_args(command: Command) -> Command {
        copy_help_text(&command.clone(), T::augment_args(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        copy_help_text(&command.clone(), T::augment_args_for_update(command))
    }
}

fn copy_help_text(original: &Command, command: Command) -> Command {
    command
        .about(Resettable::from(original.get_about().cloned()))
        .long_about(Resettable::from(original.get_long_about().cloned()))
}
