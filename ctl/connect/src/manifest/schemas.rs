//! The format of a Kafka topic's records, and where their schemas are.

use std::path::PathBuf;

use ringfleet_records::schemas::Language;
use serde::Deserialize;

use crate::secret::{Secret, Setting};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Format {
    #[default]
    Json,
    Arrow,
    Avro,
    Protobuf,
}

impl Format {
    pub(crate) const fn language(self) -> Option<Language> {
        match self {
            Self::Json | Self::Arrow => None,
            Self::Avro => Some(Language::Avro),
            Self::Protobuf => Some(Language::Protobuf),
        }
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Schemas {
    pub registry: Option<Registry>,
    pub file: Option<PathBuf>,
    pub message: Option<String>,
    pub subject: Option<String>,
    pub register: Option<bool>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Registry {
    pub url: Setting,
    pub ca: Option<PathBuf>,
    pub certificate: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub username: Option<Setting>,
    pub password: Option<Secret>,
}

/// The first cause whose condition holds.
pub(super) fn refuse<const N: usize>(rules: [(bool, &str); N]) -> Result<(), String> {
    rules.iter().find(|(holds, _)| *holds).map_or(Ok(()), |(_, cause)| Err((*cause).to_owned()))
}

impl Schemas {
    fn check(&self, format: Format) -> Result<(), String> {
        let registry = |holds: fn(&Registry) -> bool| self.registry.as_ref().is_some_and(holds);
        let has_login = |it: &Registry| matches!(&it.url, Setting::Plain(url) if url.contains('@'));
        refuse([
            (
                format.language().is_some() && self.registry.is_none() && self.file.is_none(),
                "schema: this format needs `schema.registry` or `schema.file`",
            ),
            (
                format.language().is_none() && self.file.is_some(),
                "schema.file: it needs `format: avro` or `format: protobuf`",
            ),
            (format != Format::Protobuf && self.message.is_some(), "schema.message: it needs `format: protobuf`"),
            (
                registry(|it| it.username.is_some() != it.password.is_some()),
                "schema.registry: give both username and password, or neither",
            ),
            (
                registry(|it| it.certificate.is_some() != it.key.is_some()),
                "schema.registry: give both certificate and key, or neither",
            ),
            (registry(has_login), "schema.registry.url: give the login as username and password"),
        ])
    }

    /// `has_typed_key`: whether the record's key is Avro or Protobuf.
    pub(super) fn check_source(&self, format: Format, has_typed_key: bool) -> Result<(), String> {
        let (has_registry, is_typed) = (self.registry.is_some(), format.language().is_some());
        self.check(format)?;
        refuse([
            (
                has_registry && self.file.is_some(),
                "schema: give registry or file; a record with a prefix is read by its own schema",
            ),
            (has_registry && self.message.is_some(), "schema.message: the prefix of each record names its message"),
            (has_typed_key && !has_registry, "key: this form needs `schema.registry`"),
            (has_registry && !is_typed && !has_typed_key, "schema: it needs `format: avro` or `format: protobuf`"),
            (self.subject.is_some() || self.register.is_some(), "schema: subject and register are for a sink"),
        ])
    }

    pub(super) fn check_sink(&self, format: Format) -> Result<(), String> {
        let has_registry = self.registry.is_some();
        self.check(format)?;
        refuse([
            (format == Format::Arrow, "format: a sink writes json, avro or protobuf"),
            (has_registry && format == Format::Json, "schema: it needs `format: avro` or `format: protobuf`"),
            (
                !has_registry && (self.subject.is_some() || self.register.is_some()),
                "schema: subject and register need a registry",
            ),
        ])
    }
}
