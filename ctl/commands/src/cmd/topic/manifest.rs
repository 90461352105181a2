//! A manifest of `kind: Topic`.

use ringfleet_client::topics::TopicSpec;
use ringfleet_proto::control::document::API_VERSION;
use serde::de::{Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer};

use crate::document::ObjectMeta;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, expecting = "a Topic manifest")]
pub(crate) struct TopicManifest {
    api_version: String,
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    metadata: ObjectMeta,
    #[serde(default)]
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "the spec of a topic")]
struct Spec {
    group: Option<String>,
    retention: Retention,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a map with `age` or `size`")]
struct Retention {
    #[serde(deserialize_with = "age_ms")]
    age: Option<u64>,
    #[serde(deserialize_with = "size_bytes")]
    size: Option<u64>,
}

fn age_ms<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    let age = humantime::parse_duration(&String::deserialize(from)?)
        .map_err(|error| D::Error::custom(format_args!("expected an age such as `90m` or `7d`: {error}")))?;
    Ok(Some(age.as_millis().try_into().unwrap_or(u64::MAX)))
}

fn size_bytes<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    let size = parse_size::parse_size(String::deserialize(from)?);
    size.map(Some)
        .map_err(|error| D::Error::custom(format_args!("expected a size such as `500MB` or `10GiB`: {error}")))
}

impl TopicManifest {
    /// The declaration, or what is wrong with it.
    pub(crate) fn into_spec(self) -> Result<TopicSpec, String> {
        if self.api_version != API_VERSION {
            return Err(format!("apiVersion must be {API_VERSION}"));
        }
        let (mut topic, Spec { group, retention }) = (TopicSpec::new(self.metadata.name), self.spec);
        topic.group = group.unwrap_or(topic.group);
        topic.retention_ms = retention.age.unwrap_or(topic.retention_ms);
        topic.retention_bytes = retention.size.unwrap_or(topic.retention_bytes);
        Ok(topic)
    }
}

#[cfg(test)]
mod tests {
    use crate::document::{parse, parse_all};

    const HEAD: &str = "apiVersion: ringfleet.io/v1alpha1\nkind: Topic\nmetadata: {name: alerts}\n";

    #[test]
    fn retention_has_units_and_defaults() {
        let cases = [
            ("", ("default", 604_800_000, 10 << 30)),
            ("spec:\n  retention:\n    age:\n", ("default", 604_800_000, 10 << 30)),
            ("spec: {group: g, retention: {age: 90m, size: 1.5Gi}}", ("g", 5_400_000, 3 << 29)),
            ("spec: {retention: {size: 2000}}", ("default", 604_800_000, 2000)),
            ("spec: {retention: {size: 500MB}}", ("default", 604_800_000, 500_000_000)),
        ];
        for (spec, expected) in cases {
            let (_, topic) = parse_all("f", &format!("{HEAD}{spec}")).expect(spec).topics.remove(0);
            assert_eq!((topic.group.as_str(), topic.retention_ms, topic.retention_bytes), expected, "{spec}");
        }
    }

    #[test]
    fn a_mistake_is_named_with_its_line() {
        let cases = [
            ("spec: {retention: {age: 7}}", "such as `90m`"),
            ("spec: {retention: {size: much}}", "such as `500MB`"),
            ("spec: {retention: {size: -1}}", "such as `500MB`"),
            ("spec: {retention: 7d}", "`age` or `size`"),
            ("spec: {shards: 4}", "unknown field `shards`"),
        ];
        for (spec, cause) in cases {
            let error = parse_all("f", &format!("{HEAD}{spec}")).map(drop).expect_err(spec).to_string();
            assert!(error.starts_with("f:4: ") && error.contains(cause), "{error}");
        }
        assert!(parse_all("f", &HEAD.replace("v1alpha1", "v2")).is_err());
        assert!(parse_all("f", &HEAD.replace("Topic", "topics")).unwrap_err().to_string().ends_with("`Topic`?"));
        assert!(parse("f", HEAD).unwrap_err().to_string().contains("only actor sets"));
    }
}
