//! Gets the credentials of the role that the proxy's pod, task or machine has at Amazon.

use object_store::RetryConfig;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredentialProvider};

/// Each of these variables needs the second one. Without it, the library would silently use the role of the machine.
const PAIRS: [(&str, &str); 2] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
];

/// Sends no request. The provider has its own HTTP client, because the address policy forbids the servers of roles.
/// Only the proxy's environment chooses these servers.
pub(crate) fn credentials(
    region: &str,
    variables: &[(String, String)],
) -> Result<AwsCredentialProvider, String> {
    let set = || variables.iter().filter(|(name, it)| name.starts_with("AWS_") && !it.is_empty());
    let has = |wanted: &str| set().any(|(name, _)| name == wanted);
    if let Some((first, second)) = PAIRS.iter().find(|(first, second)| has(first) && !has(second)) {
        return Err(format!("the proxy's variable {first} needs {second}"));
    }
    let mut builder = AmazonS3Builder::new();
    for (name, value) in set() {
        let key = match name.as_str() {
            "AWS_EC2_METADATA_SERVICE_ENDPOINT" => Some(Key::MetadataEndpoint),
            name => name.to_ascii_lowercase().parse().ok(),
        };
        builder = key.into_iter().fold(builder, |builder, key| builder.with_config(key, value));
    }
    // If a crypto provider is already installed, keep it.
    let _ = remoting::tls::crypto_provider().install_default();
    // Only the credentials of this client are used, so no variable can change the requests to the bucket.
    let builder = builder.with_bucket_name("unused").with_region(region);
    let client =
        builder.with_retry(RetryConfig { max_retries: 1, ..RetryConfig::default() }).build();
    client.map(|it| it.credentials().clone()).map_err(|error| error.to_string())
}

#[test]
fn half_a_role_does_not_fall_back_to_the_machine() {
    for (first, second) in PAIRS {
        let error = credentials("eu", &[(first.to_owned(), "x".to_owned())]).unwrap_err();
        assert!(error.contains(second), "{error}");
    }
}
