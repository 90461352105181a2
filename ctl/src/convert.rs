//! From the released argument types to the private ones that the subcommands take.
//!
//! A conversion starts from what the private type parses from a minimal command line, and overwrites the released fields. Every newer
//! flag thus has its default, and adding one changes nothing here.

use clap::{Arg, Args, Command, FromArgMatches, Subcommand};

/// The value that a subcommand takes for this one.
pub(crate) trait Convert<Private> {
    fn convert(&self) -> Private;
}

impl<T: Clone> Convert<T> for T {
    fn convert(&self) -> T {
        self.clone()
    }
}

fn parse<T: FromArgMatches>(command: Command, line: &str) -> T {
    let matches = command.no_binary_name(true).try_get_matches_from(line.split_whitespace());
    // Every line is a literal of this crate, and its tests parse each.
    matches.and_then(|matches| T::from_arg_matches(&matches)).unwrap_or_else(|error| panic!("`{line}`: {error}"))
}

/// The arguments in `line`. Variables do not count, because the caller has not asked for a command line to be read.
pub(crate) fn args<T: Args>(line: &str) -> T {
    parse(T::augment_args(Command::new("")).mut_args(|flag| flag.env(None)), line)
}

/// The subcommand in `line`.
pub(crate) fn verb<T: Subcommand>(line: &str) -> T {
    parse(T::augment_subcommands(Command::new("")), line)
}

/// Some flags of a private type.
pub(crate) fn flags<T: Args>(ids: &str) -> Vec<Arg> {
    let command = T::augment_args(Command::new(""));
    command.get_arguments().filter(|flag| ids.split(' ').any(|id| flag.get_id() == id)).cloned().collect()
}

/// Some subcommands of a private type.
pub(crate) fn subcommands<T: Subcommand>(names: &str) -> Vec<Command> {
    let command = T::augment_subcommands(Command::new(""));
    command.get_subcommands().filter(|verb| names.split(' ').any(|name| verb.get_name() == name)).cloned().collect()
}

/// Converts a struct into the one of the same name in `private`. The literal holds its required arguments.
macro_rules! convert_args {
    ($name:ident, $line:literal, { $($field:ident),* $(,)? }) => {
        impl $crate::convert::Convert<private::$name> for $name {
            fn convert(&self) -> private::$name {
                let Self { $($field),* } = self;
                let mut args: private::$name = $crate::convert::args($line);
                $(args.$field = $crate::convert::Convert::convert($field);)*
                args
            }
        }
    };
}

/// Converts an enum into the one of the same name in `private`: first the variants that wrap a struct, then the others, each with
/// a command line.
macro_rules! convert_verb {
    ($name:ident, [$($wrapper:ident),*] $(, $variant:ident $line:literal { $($field:ident),* })* $(,)?) => {
        impl $crate::convert::Convert<private::$name> for $name {
            #[allow(unused_mut, irrefutable_let_patterns, reason = "a variant may have no field, and an enum only one variant")]
            fn convert(&self) -> private::$name {
                match self {
                    $(Self::$wrapper(args) => private::$name::$wrapper($crate::convert::Convert::convert(args)),)*
                    $(Self::$variant { $($field),* } => {
                        let mut verb: private::$name = $crate::convert::verb($line);
                        $(if let private::$name::$variant { $field: slot, .. } = &mut verb {
                            *slot = $crate::convert::Convert::convert($field);
                        })*
                        verb
                    })*
                }
            }
        }
    };
}

pub(crate) use {convert_args, convert_verb};

#[cfg(test)]
mod tests;
