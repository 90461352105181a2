//! A backend in an S3-compatible bucket, configured by the `AWS_*` environment variables.

use std::sync::Arc;
use std::time::Duration;

use object_store::RetryConfig;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::prefix::PrefixStore;

use super::Backend;
use super::objects::Objects;

/// Without one of these, the library would ask the instance metadata service, which hangs on machines outside AWS.
const CREDENTIAL_SOURCES: [&[Key]; 5] = [
    &[Key::AccessKeyId],
    &[Key::WebIdentityTokenFile, Key::RoleArn],
    &[Key::ContainerCredentialsRelativeUri],
    &[Key::ContainerCredentialsFullUri, Key::ContainerAuthorizationTokenFile],
    &[Key::MetadataEndpoint],
];

pub(crate) fn connect(builder: AmazonS3Builder, bucket: &str, prefix: &str) -> Result<Arc<dyn Backend>, String> {
    let is_set = |key: &Key| builder.get_config_value(key).is_some();
    if !CREDENTIAL_SOURCES.iter().any(|source| source.iter().all(is_set)) {
        return Err("no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, use a web identity, \
                    or set AWS_METADATA_ENDPOINT for an instance role"
            .to_owned());
    }
    // Fails only if the program has installed a provider already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    // Callers retry for longer, and report the problem meanwhile.
    let retry = RetryConfig { max_retries: 2, retry_timeout: Duration::from_secs(5), ..RetryConfig::default() };
    let bucket = builder.with_bucket_name(bucket).with_retry(retry).build().map_err(|error| error.to_string())?;
    let prefix = Path::parse(prefix).map_err(|error| error.to_string())?;
    Ok(Arc::new(Objects(Box::new(PrefixStore::new(bucket, prefix)))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_without_credentials_is_refused_before_any_request() {
        let builder = || AmazonS3Builder::new().with_endpoint("http://127.0.0.1:1").with_allow_http(true);
        assert!(connect(builder(), "b", "p").unwrap_err().contains("AWS_ACCESS_KEY_ID"));
        assert!(connect(builder().with_access_key_id("a").with_secret_access_key("s"), "b", "p").is_ok());
    }
}
