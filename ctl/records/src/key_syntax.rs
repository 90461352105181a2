//! How the keys of an actor type are written.

/// What text means as a key, unless the user asks for one form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Syntax {
    /// A number is the key, and other text is hashed.
    #[default]
    Plain,
    /// All text is hashed, digits too. Only `0x` with 16 lower-case hexadecimal digits is the key itself.
    Name,
    /// A code of up to four capitals or digits is packed into the key. Other text is as in `Plain`.
    Code,
}

/// A type's report does not say how its keys are written, so the released types that differ from `Plain` are listed here.
const RELEASED: [(&str, Syntax); 3] =
    [("flights.aircraft", Syntax::Name), ("flights.airport", Syntax::Code), ("flights.carrier", Syntax::Code)];

impl Syntax {
    /// Of the actor type with this name.
    #[must_use]
    pub fn of_type(actor_type: &str) -> Self {
        RELEASED.iter().find(|(name, _)| *name == actor_type).map_or(Self::Plain, |(_, syntax)| *syntax)
    }

    /// Whether the decimal digits of this key name another one.
    pub(crate) fn is_name(self, key: u64) -> bool {
        match self {
            Self::Plain => false,
            Self::Name => true,
            Self::Code => key < 10_000,
        }
    }
}

/// One to four capital letters or digits as a big-endian number: `UA` is 0x5541.
pub(crate) fn code(text: &str) -> Option<u64> {
    let is_code =
        (1..=4).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit());
    is_code.then(|| text.bytes().fold(0, |packed, byte| packed << 8 | u64::from(byte)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KeyForm, Keys};

    #[test]
    fn keys_are_those_that_the_sample_types_make() {
        let texts = ["UA", "9E", "JFK", "NA", "NAN", "ABCD", "ABCDE", "ua", "É", "7", "007", "21825", "0x7", "N14228"];
        let mut with_syntax = 0;
        for ty in ringfleet_actors::types() {
            let (keys, plain) = (Keys::new(KeyForm::Auto, ty.name), Keys::new(KeyForm::Auto, "some.type"));
            let syntax = Syntax::of_type(ty.name);
            with_syntax += usize::from(syntax != Syntax::Plain);
            for text in texts.into_iter().chain(["unknown"]) {
                match ringfleet_actors::key_of(ty.name, text) {
                    // As a name this is the marker of a missing value.
                    Some(key) if syntax == Syntax::Name && text.starts_with("NA") => {
                        assert!(keys.parse(text).is_err());
                        assert_eq!(Keys::new(KeyForm::Text, ty.name).parse(text), Ok(key));
                    }
                    Some(key) => assert_eq!(keys.parse(text), Ok(key), "{} {text}", ty.name),
                    None => assert_eq!(keys.parse(text), plain.parse(text), "{} {text}", ty.name),
                }
            }
        }
        assert_eq!(with_syntax, RELEASED.len());
    }
}
