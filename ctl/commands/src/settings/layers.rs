//! One struct as both the flags of a server and its settings file.

/// A setting that a flag may leave unset.
pub(crate) trait Layer {
    /// This value if it is set, or else the one from the file.
    fn over(self, file: Self) -> Self;
}

impl<T> Layer for Option<T> {
    fn over(self, file: Self) -> Self {
        self.or(file)
    }
}

impl<T> Layer for Vec<T> {
    fn over(self, file: Self) -> Self {
        if self.is_empty() { file } else { self }
    }
}

impl Layer for bool {
    fn over(self, file: Self) -> Self {
        self || file
    }
}

/// Declares a struct in which each field is a flag, and a key of the settings file under the flag's name with underscores.
///
/// A field's type must be a [`Layer`]. Give it no default in clap, which would hide the file's value. A field with a `value_parser`
/// needs a matching `deserialize_with`.
macro_rules! settings {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident { $($(#[$field_attribute:meta])* $visibility:vis $field:ident: $ty:ty,)* }
    ) => {
        $(#[$attribute])*
        #[derive(Debug, Default, clap::Args, serde::Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $name { $($(#[$field_attribute])* $visibility $field: $ty,)* }

        impl $name {
            /// These flags, with the file's value for each that is unset.
            fn over(self, file: Self) -> Self {
                Self { $($field: $crate::settings::layers::Layer::over(self.$field, file.$field),)* }
            }
        }
    };
}
pub(crate) use settings;

#[cfg(test)]
pub(crate) mod tests {
    use std::fmt::Debug;

    use clap::{Arg, Args, Command};

    use crate::error::CtlResult;

    /// Without variables, so that the test's own environment does not count.
    fn command<T: Args>() -> Command {
        T::augment_args(Command::new("server").no_binary_name(true)).mut_args(|flag| flag.env(None))
    }

    pub(crate) fn parse<T: Args>(words: &[&str]) -> T {
        T::from_arg_matches(&command::<T>().try_get_matches_from(words).unwrap()).unwrap()
    }

    /// Two different values that the flag accepts.
    fn examples(flag: &Arg) -> [String; 2] {
        if let [first, second, ..] = &flag.get_possible_values()[..] {
            return [first, second].map(|value| value.get_name().to_owned());
        }
        let name = flag.get_value_names().unwrap()[0].as_str();
        let values = match (flag.get_id().as_str(), name) {
            ("devices", _) => ["cpu:1", "gpu:0,1"],
            ("metrics_detail", _) => ["worker", "device"],
            (_, "IP:PORT" | "HOST:PORT") => ["127.0.0.1:1", "127.0.0.1:2"],
            (_, "TIME") => ["5ms", "1s"],
            (_, "LIST") => ["a", "b,c"],
            _ => ["2", "3"],
        };
        values.map(str::to_owned)
    }

    /// Checks, for each flag but `--file` and `--parent`, that its key means the same and that the flag wins over the key.
    pub(crate) fn check_every_flag<T: Args + Debug>(with_file: fn(T) -> CtlResult<T>) -> Result<(), String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let file_flag = format!("--file={}", file.path().display());
        let read = |text: &str, flags: &[&str]| {
            std::fs::write(&file, text).unwrap();
            let args = with_file(parse(&[&[file_flag.as_str()], flags].concat()));
            args.map(|args| format!("{args:?}")).map_err(|error| error.text)
        };
        let command = command::<T>();
        for flag in command.get_arguments().filter(|flag| !["file", "parent"].contains(&flag.get_id().as_str())) {
            let long = flag.get_long().unwrap();
            let key = long.replace('-', "_");
            let (given, same, other) = if flag.get_action().takes_values() {
                let [other, value] = examples(flag);
                let line = |value: &str| match flag.get_value_delimiter() {
                    Some(_) => format!("{key}: [{value}]"),
                    None => format!("{key}: {value}"),
                };
                (format!("--{long}={value}"), line(&value), line(&other))
            } else {
                (format!("--{long}"), format!("{key}: true"), format!("{key}: false"))
            };
            let expected = read("", &[&given])?;
            if read(&same, &[])? != expected || read("", &[])? == expected {
                return Err(format!("`{same}` does not mean {given}"));
            }
            if read(&other, &[&given])? != expected {
                return Err(format!("`{other}` wins over {given}"));
            }
        }
        Ok(())
    }

    #[test]
    #[allow(unreachable_pub, reason = "the macro declares public structs")]
    fn contrast_a_flag_without_a_key_or_with_a_default_is_found() {
        macro_rules! check {
            (#[$attribute:meta]) => {{
                settings! {
                    pub struct Sample {
                        #[arg(long)]
                        file: Option<std::path::PathBuf>,
                        #[arg(long, value_name = "N")]
                        #[$attribute]
                        batch: Option<u32>,
                    }
                }
                check_every_flag(|flags: Sample| {
                    crate::settings::load(flags.file.as_deref()).map(|file| flags.over(file))
                })
            }};
        }
        assert_eq!(check!(#[serde(alias = "size")]), Ok(()));
        assert!(check!(#[serde(skip)]).unwrap_err().contains("unknown field `batch`"));
        assert_eq!(check!(#[arg(default_value = "1")]).unwrap_err(), "`batch: 3` does not mean --batch=3");
    }
}
