//! A backend in an S3-compatible bucket, configured by the `AWS_*` environment variables.
//!
//! `object_store` checks few settings when it builds a client, and panics on some others in the first request. So they are checked here.

use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::client::{HttpRequest, HttpRequestBody};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, RetryConfig};

use super::Backend;
use super::objects::Objects;

/// The most that S3 lists in one response.
const PAGE_KEYS: usize = 1_000;

/// Without one of these, the library would ask the instance metadata service, which hangs on machines outside AWS.
const CREDENTIAL_SOURCES: [&[Key]; 5] = [
    &[Key::AccessKeyId],
    &[Key::WebIdentityTokenFile, Key::RoleArn],
    &[Key::ContainerCredentialsRelativeUri],
    &[Key::ContainerCredentialsFullUri, Key::ContainerAuthorizationTokenFile],
    &[Key::MetadataEndpoint],
];
const URLS: [Key; 5] =
    [Key::Endpoint, Key::S3Endpoint, Key::StsEndpoint, Key::MetadataEndpoint, Key::ContainerCredentialsFullUri];
const NO_ROOTS: Key = Key::Client(ClientConfigKey::NoSystemCertificates);

/// One variable. Errors give its name, and not its value if that may be a secret.
struct Setting {
    name: String,
    key: Key,
    value: String,
}

impl Setting {
    fn check(&self) -> Result<(), String> {
        let Self { name, key, value } = self;
        let fault = if value.contains(char::is_control) && *key != Key::Client(ClientConfigKey::ProxyCaCertificate) {
            "contains a line break or another control character"
        } else if URLS.contains(key) && !is_url(value) {
            "must be a URL that begins with https:// or http://, such as https://HOST:PORT"
        } else if matches!(key, Key::Region | Key::DefaultRegion) && !is_name(value, "-_.") {
            "must be the name of a region, such as eu-west-1"
        } else if *key == NO_ROOTS && parse_flag(value).is_none() {
            "must be true or false"
        } else {
            return Ok(());
        };
        Err(format!("{name} {fault}"))
    }

    /// The error of building a client with only this setting. The client is never used.
    fn fault(&self, bucket: &str) -> Option<String> {
        let bare = AmazonS3Builder::new().with_access_key_id("-").with_secret_access_key("-");
        let bare = bare.with_endpoint("http://127.0.0.1").with_bucket_name(bucket).with_config(NO_ROOTS, "true");
        bare.with_config(self.key, &self.value).build().err().map(|error| error.to_string())
    }
}

fn is_name(text: &str, punctuation: &str) -> bool {
    text.chars().all(|it| it.is_ascii_alphanumeric() || punctuation.contains(it))
}

/// Whether both parsers that a request passes through accept it.
fn is_url(text: &str) -> bool {
    let mut request = HttpRequest::new(HttpRequestBody::empty());
    text.parse().map(|uri| *request.uri_mut() = uri).is_ok()
        && request.uri().host().is_some()
        && reqwest::Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"))
}

/// As the library does.
fn parse_flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "true" | "on" | "yes" | "y" => Some(true),
        "0" | "false" | "off" | "no" | "n" => Some(false),
        _ => None,
    }
}

struct Settings(Vec<Setting>);

impl Settings {
    fn read(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Result<Self, String> {
        let mut settings = Vec::new();
        for (name, value) in variables {
            let Some(name) = name.to_str().filter(|name| name.starts_with("AWS_")) else { continue };
            let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
            let value = value.into_string().map_err(|_| format!("{name} is not valid UTF-8"))?;
            // Empty means unset, except for an endpoint: requests would go to AWS instead.
            if !value.is_empty() || matches!(key, Key::Endpoint | Key::S3Endpoint) {
                settings.push(Setting { name: name.to_owned(), key, value });
            }
        }
        settings.iter().try_for_each(Setting::check)?;
        Ok(Self(settings))
    }

    fn find(&self, key: Key) -> Option<&Setting> {
        self.0.iter().rfind(|setting| setting.key == key)
    }

    fn is_on(&self, key: Key) -> bool {
        self.find(key).is_some_and(|setting| parse_flag(&setting.value) == Some(true))
    }

    fn endpoint(&self) -> Option<&Setting> {
        self.find(Key::S3Endpoint).or_else(|| self.find(Key::Endpoint))
    }

    fn plain_endpoint(&self) -> Option<&Setting> {
        self.endpoint().filter(|endpoint| endpoint.value.to_ascii_lowercase().starts_with("http://"))
    }

    /// Checks what no single variable shows.
    fn check(&self, bucket: &str) -> Result<(), String> {
        let is_set = |key: &Key| self.find(*key).is_some();
        if is_set(&Key::AccessKeyId) != is_set(&Key::SecretAccessKey) {
            return Err("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither".to_owned());
        }
        if !CREDENTIAL_SOURCES.iter().any(|source| source.iter().all(is_set)) {
            return Err("no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, use a web identity, \
                        or set AWS_METADATA_ENDPOINT for an instance role"
                .to_owned());
        }
        if let Some(Setting { name, .. }) = self.plain_endpoint()
            && !self.is_on(Key::Client(ClientConfigKey::AllowHttp))
        {
            return Err(format!("{name} has no TLS; set AWS_ALLOW_HTTP=true to permit that"));
        }
        // Ceph names a tenant's bucket TENANT:BUCKET. At AWS, the name may become part of the host's.
        if !is_name(bucket, "-_.:") || self.endpoint().is_none() && !is_url(&format!("https://{bucket}.invalid")) {
            return Err(format!("'{bucket}' is not the name of a bucket"));
        }
        Ok(())
    }

    fn builder(&self, bucket: &str) -> AmazonS3Builder {
        // For journal writes, which clients wait for. The store repeats other requests for longer.
        let retry = RetryConfig { max_retries: 2, retry_timeout: Duration::from_secs(5), ..RetryConfig::default() };
        let builder = self.0.iter().fold(AmazonS3Builder::new(), |all, it| all.with_config(it.key, &it.value));
        builder.with_bucket_name(bucket).with_retry(retry)
    }

    /// The library's errors name no setting, so this finds the cause by building again with one change.
    fn build(&self, bucket: &str) -> Result<AmazonS3, String> {
        if let Ok(client) = self.builder(bucket).build() {
            return Ok(client);
        }
        // A web identity is exchanged over TLS, whatever the endpoint.
        let has_web_identity = self.find(Key::AccessKeyId).is_none() && self.find(Key::WebIdentityTokenFile).is_some();
        match self.builder(bucket).with_config(NO_ROOTS, "true").build() {
            Ok(client) if self.plain_endpoint().is_some() && !has_web_identity => Ok(client),
            Ok(_) => Err("found no CA certificates; install ca-certificates, or set SSL_CERT_FILE to a bundle".into()),
            Err(error) => {
                let error = error.to_string();
                let cause = self.0.iter().find(|setting| setting.fault(bucket).as_ref() == Some(&error));
                Err(cause.map_or(error.clone(), |setting| format!("{} is invalid: {error}", setting.name)))
            }
        }
    }
}

/// Sends no request.
pub(crate) fn connect(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
    bucket: &str,
    prefix: &str,
) -> Result<Arc<dyn Backend>, String> {
    let settings = Settings::read(variables)?;
    settings.check(bucket)?;
    let prefix = Path::parse(prefix).map_err(|error| error.to_string())?;
    // Fails only if the program has installed a provider already.
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    Ok(Arc::new(Objects {
        store: Box::new(PrefixStore::new(settings.build(bucket)?, prefix)),
        // Directory buckets do not list in order.
        page_keys: (!settings.is_on(Key::S3Express)).then_some(PAGE_KEYS),
        bucket: Some(bucket.to_owned()),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: [(&str, &str); 5] = [
        ("AWS_ENDPOINT", "http://127.0.0.1:1"),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "hidden"),
        ("AWS_DISABLE_SYSTEM_CERTIFICATES", "true"),
    ];

    fn connect_with(changes: &[(&str, &str)], bucket: &str) -> Result<(), String> {
        let kept = GOOD.iter().filter(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
        connect(kept.chain(changes).map(|(name, value)| (name.into(), value.into())), bucket, "p").map(drop)
    }

    #[test]
    fn a_wrong_setting_is_named_before_any_request() {
        for (name, value) in [
            ("AWS_ENDPOINT", "127.0.0.1:1"),
            ("AWS_ENDPOINT", "localhost:1"),
            ("AWS_ENDPOINT", "localhost"),
            ("AWS_ENDPOINT", ""),
            ("AWS_ENDPOINT", "http://127.0.0.1:1 "),
            ("AWS_ENDPOINT", "http:/127.0.0.1:1"),
            ("AWS_ENDPOINT", "http://127.0.0.1:99999"),
            ("AWS_ENDPOINT", "s3://127.0.0.1:1"),
            ("AWS_ENDPOINT_URL_S3", "127.0.0.1:1"),
            ("AWS_ALLOW_HTTP", ""),
            ("AWS_ALLOW_HTTP", "ture"),
            ("AWS_ACCESS_KEY_ID", "id\n"),
            ("AWS_ACCESS_KEY_ID", ""),
            ("AWS_SECRET_ACCESS_KEY", "hidden\n"),
            ("AWS_SECRET_ACCESS_KEY", ""),
            ("AWS_SESSION_TOKEN", "hidden\r"),
            ("AWS_REGION", "eu west"),
            ("AWS_TIMEOUT", "soon"),
            ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "maybe"),
            ("AWS_DISABLE_SYSTEM_CERTIFICATES", "maybe"),
        ] {
            let error = connect_with(&[(name, value)], "b").unwrap_err();
            assert!(error.contains(name) && !error.contains("hidden"), "{name}={value}: {error}");
        }
        let no_keys = [("AWS_ACCESS_KEY_ID", ""), ("AWS_SECRET_ACCESS_KEY", "")];
        assert!(connect_with(&no_keys, "b").unwrap_err().starts_with("no credentials"));
        assert_eq!(connect_with(&[], "my bucket"), Err("'my bucket' is not the name of a bucket".to_owned()));
        let usual = [("AWS_SESSION_TOKEN", ""), ("AWS_PROFILE", "a\nb"), ("AWS_ENDPOINT", "https://[::1]:1/s3/")];
        assert_eq!(connect_with(&usual, "my.bucket-1"), Ok(()));
    }
}
