//! Builds the client of each cloud from the settings and, for a role, from the environment.
//!
//! Only the variables that name credentials are read. `from_env` of the builders would also let variables replace the
//! endpoint, or switch off signatures and conditional writes.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Aws};
use object_store::azure::{AzureConfigKey as Azure, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ClientOptions, HeaderMap, HeaderValue, ObjectStore, RetryConfig};

use crate::dialect::{Condition, Dialect};
use crate::failure;
use crate::location::{Kind, Location, OpenError};

/// Returns the value of an environment variable.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

const AWS_VARIABLES: [(&str, Aws); 11] = [
    ("AWS_ACCESS_KEY_ID", Aws::AccessKeyId),
    ("AWS_SECRET_ACCESS_KEY", Aws::SecretAccessKey),
    ("AWS_SESSION_TOKEN", Aws::Token),
    // IAM roles for service accounts.
    ("AWS_WEB_IDENTITY_TOKEN_FILE", Aws::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", Aws::RoleArn),
    ("AWS_ROLE_SESSION_NAME", Aws::RoleSessionName),
    ("AWS_ENDPOINT_URL_STS", Aws::StsEndpoint),
    // ECS.
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", Aws::ContainerCredentialsRelativeUri),
    // EKS Pod Identity.
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", Aws::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", Aws::ContainerAuthorizationTokenFile),
    ("AWS_EC2_METADATA_SERVICE_ENDPOINT", Aws::MetadataEndpoint),
];

const AZURE_VARIABLES: [(&str, Azure); 6] = [
    ("AZURE_CLIENT_ID", Azure::ClientId),
    ("AZURE_TENANT_ID", Azure::AuthorityId),
    ("AZURE_FEDERATED_TOKEN_FILE", Azure::FederatedTokenFile),
    ("AZURE_AUTHORITY_HOST", Azure::AuthorityHost),
    ("AZURE_CLIENT_SECRET", Azure::ClientSecret),
    ("IDENTITY_ENDPOINT", Azure::MsiEndpoint),
];

/// The time limits of a client: for one request, and for an operation with its retries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) request: Duration,
    pub(crate) operation: Duration,
}

/// Builds a client whose writes use `condition`. No request is sent yet.
pub(crate) fn build(
    location: &Location,
    environment: Environment<'_>,
    limits: Limits,
    condition: Condition,
) -> Result<Arc<dyn ObjectStore>, OpenError> {
    let mut options = ClientOptions::new()
        .with_allow_http(location.is_plain())
        // Plain HTTP with access keys needs no CA certificates, and loading them fails on a system that has none.
        .with_no_system_certificates(location.is_plain() && !location.by_role())
        .with_timeout(limits.request)
        .with_connect_timeout(Duration::from_secs(5));
    if let Condition::Header(name) = condition {
        let mut headers = HeaderMap::new();
        headers.insert(name, HeaderValue::from_static("true"));
        options = options.with_default_headers(headers);
    }
    let retry_timeout = limits.operation / 2;
    let retry = RetryConfig { max_retries: 5, retry_timeout, ..RetryConfig::default() };
    let environment =
        &|name: &str| environment(name).filter(|it| location.by_role() && !it.is_empty());
    let failed = |error| OpenError::Store(failure::of_settings(&error));
    Ok(match location.kind {
        Kind::S3 | Kind::Oss | Kind::Cos => {
            let builder = s3(location, environment)?.with_client_options(options);
            Arc::new(builder.with_retry(retry).build().map_err(failed)?)
        }
        Kind::Azure => {
            let builder = azure(location, environment).with_client_options(options);
            Arc::new(builder.with_retry(retry).build().map_err(failed)?)
        }
        Kind::Google => {
            let builder = google(location, environment).with_client_options(options);
            Arc::new(builder.with_retry(retry).build().map_err(failed)?)
        }
    })
}

fn s3(location: &Location, environment: Environment<'_>) -> Result<AmazonS3Builder, OpenError> {
    let dialect = Dialect::of(location)?;
    let region = dialect.region.or_else(|| environment("AWS_REGION"));
    let region = region.or_else(|| environment("AWS_DEFAULT_REGION"));
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&location.bucket)
        .with_region(region.as_deref().unwrap_or("us-east-1"))
        .with_virtual_hosted_style_request(dialect.virtual_hosted)
        // A bulk delete request always has a checksum header, which some servers reject.
        .with_disable_bulk_delete(dialect.checksum.is_none());
    if let Some(endpoint) = dialect.endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    if let Some(checksum) = dialect.checksum {
        // TLS and the checksum protect the body. Hashing it for the signature would triple the CPU time.
        builder =
            builder.with_checksum_algorithm(checksum).with_unsigned_payload(!location.is_plain());
    }
    if !location.s3.kms_key_id.is_empty() {
        builder = builder.with_sse_kms_encryption(&location.s3.kms_key_id);
    }
    if !location.s3.session_token.is_empty() {
        builder = builder.with_token(&location.s3.session_token);
    }
    if !location.by_role() {
        let builder = builder.with_access_key_id(&location.access_key);
        return Ok(builder.with_secret_access_key(&location.secret_key));
    }
    check_role(dialect.kind, environment)?;
    let given = AWS_VARIABLES.into_iter().filter_map(|(name, key)| Some((key, environment(name)?)));
    Ok(given.fold(builder, |builder, (key, value)| builder.with_config(key, value)))
}

/// Rejects incomplete role variables, with which the library would silently use the role of the node.
fn check_role(kind: Kind, environment: Environment<'_>) -> Result<(), OpenError> {
    let has = |name| environment(name).is_some();
    if has("AWS_ACCESS_KEY_ID") || has("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        return Ok(());
    }
    let web = "AWS_WEB_IDENTITY_TOKEN_FILE";
    let pod = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
    if has(web) {
        return has("AWS_ROLE_ARN").then_some(()).ok_or(OpenError::Key(web, "needs AWS_ROLE_ARN"));
    }
    if has(pod) {
        let missing = OpenError::Key(pod, "needs AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        return has("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").then_some(()).ok_or(missing);
    }
    let why = "cannot be `instance` for the providers oss and cos, because their instance roles are not supported; set an \
     access key and a secret key";
    (kind == Kind::S3).then_some(()).ok_or(OpenError::Key("objectStoreAccessKey", why))
}

fn azure(location: &Location, environment: Environment<'_>) -> MicrosoftAzureBuilder {
    let mut builder = MicrosoftAzureBuilder::new().with_container_name(&location.bucket);
    if !location.endpoint.is_empty() {
        builder = builder.with_endpoint(location.endpoint.clone());
    }
    if !location.by_role() {
        return builder.with_account(&location.access_key).with_access_key(&location.secret_key);
    }
    let builder = builder.with_account(location.account().unwrap_or_default());
    let given =
        AZURE_VARIABLES.into_iter().filter_map(|(name, key)| Some((key, environment(name)?)));
    given.fold(builder, |builder, (key, value)| builder.with_config(key, value))
}

fn google(location: &Location, environment: Environment<'_>) -> GoogleCloudStorageBuilder {
    let mut builder = GoogleCloudStorageBuilder::new().with_bucket_name(&location.bucket);
    if !location.endpoint.is_empty() {
        builder = builder.with_base_url(&location.endpoint);
    }
    if !location.by_role() {
        return builder.with_service_account_path(&location.secret_key);
    }
    match environment("GOOGLE_APPLICATION_CREDENTIALS") {
        Some(path) => builder.with_application_credentials(path),
        None => builder,
    }
}

#[cfg(test)]
mod tests {
    use object_store::gcp::GoogleConfigKey;

    use super::*;

    // These tests inspect builders. No client is built, so no request can be sent.
    fn by_role(kind: Kind) -> Location {
        let endpoint = "https://ours.store.invalid".into();
        let access_key = "instance".into();
        Location { kind, endpoint, access_key, bucket: "logs".into(), ..Location::default() }
    }

    /// Each of these variables has its own name as its value.
    fn with(names: &'static str) -> impl Fn(&str) -> Option<String> {
        move |name| names.split(' ').any(|it| it == name).then(|| name.to_owned())
    }

    #[test]
    fn the_role_of_a_pod_or_task_is_found_in_the_environment() {
        let names = "AWS_WEB_IDENTITY_TOKEN_FILE AWS_ROLE_ARN AWS_REGION AWS_ENDPOINT_URL_S3 \
                     AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
        let builder = s3(&by_role(Kind::S3), &with(names)).unwrap();
        for (key, expected) in [
            (Aws::WebIdentityTokenFile, Some("AWS_WEB_IDENTITY_TOKEN_FILE")),
            (Aws::RoleArn, Some("AWS_ROLE_ARN")),
            (Aws::ContainerCredentialsRelativeUri, Some("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")),
            (Aws::Region, Some("AWS_REGION")),
            (Aws::AccessKeyId, None),
            (Aws::S3Endpoint, None),
        ] {
            assert_eq!(builder.get_config_value(&key).as_deref(), expected, "{key:?}");
        }
        let names = "AZURE_CLIENT_ID AZURE_TENANT_ID AZURE_FEDERATED_TOKEN_FILE";
        let builder = azure(&by_role(Kind::Azure), &with(names));
        let keys =
            [Azure::ClientId, Azure::AuthorityId, Azure::FederatedTokenFile, Azure::AccountName];
        let values = keys.map(|key| builder.get_config_value(&key).unwrap());
        assert_eq!(values.join(" "), format!("{names} ours"));
        let name = "GOOGLE_APPLICATION_CREDENTIALS";
        let builder = google(&by_role(Kind::Google), &with(name));
        assert_eq!(
            builder.get_config_value(&GoogleConfigKey::ApplicationCredentials).unwrap(),
            name
        );
    }

    #[test]
    fn half_a_role_does_not_fall_back_to_the_node() {
        for (kind, names, expected) in [
            (Kind::S3, "AWS_WEB_IDENTITY_TOKEN_FILE", "needs AWS_ROLE_ARN"),
            (Kind::S3, "AWS_CONTAINER_CREDENTIALS_FULL_URI", "needs AWS_CONTAINER_AUTHORIZATION"),
            (Kind::Oss, "", "objectStoreAccessKey cannot be `instance`"),
        ] {
            let error = s3(&by_role(kind), &with(names)).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
