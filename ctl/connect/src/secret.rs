//! Values that a manifest refers to and does not contain.

use std::fmt;
use std::io::Read;
use std::path::PathBuf;

use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};

use crate::failure::{Failure, Outcome};

/// Bytes of a secret's file. A longer one is refused.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Where a secret is. It is read for every new connection, so it can be rotated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Secret {
    File(PathBuf),
    Env(String),
}

/// A value that may be written out, or kept as a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Setting {
    Plain(String),
    Secret(Secret),
}

impl Secret {
    /// The value, without the line break that editors and `echo` append.
    pub(crate) fn read(&self) -> Outcome<String> {
        let unreadable = |cause: &dyn fmt::Display| Failure::fatal(format_args!("reading {self}"), cause);
        let text = match self {
            // The error would show the value.
            Self::Env(name) => std::env::var(name).map_err(|_| unreadable(&"it is not set, or not UTF-8"))?,
            Self::File(path) => {
                let mut bytes = Vec::new();
                let read = std::fs::File::open(path).and_then(|it| it.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
                if read.map_err(|error| unreadable(&error))? as u64 > FILE_BYTES_MAX {
                    return Err(unreadable(&format_args!("it is longer than {FILE_BYTES_MAX} bytes")));
                }
                ringfleet_config::yaml::decode(&bytes).map_err(|error| unreadable(&error))?
            }
        };
        match text.trim_end_matches(['\r', '\n']) {
            "" => Err(unreadable(&"it is empty")),
            value => Ok(value.to_owned()),
        }
    }
}

impl Setting {
    pub(crate) fn read(&self) -> Outcome<String> {
        match self {
            Self::Plain(value) => Ok(value.clone()),
            Self::Secret(secret) => secret.read(),
        }
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "the secret in {}", path.display()),
            Self::Env(name) => write!(f, "the environment variable {name}"),
        }
    }
}

/// By hand, because a derived error would quote a password that was written out by mistake.
impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Setting::deserialize(deserializer)? {
            Setting::Secret(secret) => Ok(secret),
            Setting::Plain(_) => Err(de::Error::custom("write a secret as {file: PATH} or {env: NAME}")),
        }
    }
}

impl<'de> Deserialize<'de> for Setting {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(SettingVisitor)
    }
}

struct SettingVisitor;

impl<'de> Visitor<'de> for SettingVisitor {
    type Value = Setting;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value, {file: PATH} or {env: NAME}")
    }

    fn visit_str<E>(self, value: &str) -> Result<Setting, E> {
        Ok(Setting::Plain(value.to_owned()))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Setting, E> {
        Ok(Setting::Plain(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Setting, E> {
        Ok(Setting::Plain(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Setting, E> {
        Ok(Setting::Plain(value.to_string()))
    }

    fn visit_u128<E>(self, value: u128) -> Result<Setting, E> {
        Ok(Setting::Plain(value.to_string()))
    }

    /// The parser has lost its spelling: `1.10` arrives as `1.1`.
    fn visit_f64<E: de::Error>(self, _: f64) -> Result<Setting, E> {
        Err(E::custom("put a number with a fraction or an exponent in quotes"))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Setting, A::Error> {
        let (first, second) = (map.next_entry::<String, String>()?, map.next_key::<de::IgnoredAny>()?);
        match (first, second) {
            (Some((kind, path)), None) if kind == "file" => Ok(Setting::Secret(Secret::File(path.into()))),
            (Some((kind, name)), None) if kind == "env" => Ok(Setting::Secret(Secret::Env(name))),
            _ => Err(de::Error::custom("expected {file: PATH} or {env: NAME}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_editors_save_it_and_an_empty_one_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(folder.path().join("secret"), bytes).unwrap();
            Secret::File(folder.path().join("secret")).read().map_err(|failure| failure.to_string())
        };
        for saved in [&b"pa ss "[..], b"pa ss \n", b"\xef\xbb\xbfpa ss \r\n", b"\xff\xfep\0a\0 \0s\0s\0 \0\r\0\n\0"] {
            assert_eq!(read(saved).as_deref(), Ok("pa ss "));
        }
        assert!(read(b"\n").unwrap_err().ends_with("it is empty"));
        assert!(read(&[b'x'; 70_000]).unwrap_err().ends_with("longer than 65536 bytes"));
    }
}
