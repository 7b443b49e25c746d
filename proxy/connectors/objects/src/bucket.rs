//! Sends requests to a bucket of S3, Azure or Google, with the credentials of a connection or of a role.

use std::error::Error;
use std::time::Duration;

use connector::{Dialer, Finding, SinkError};
use events::rule::Auth;
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{Attribute, Attributes, ObjectStore, PutOptions, RetryConfig};

use crate::files::File;
use crate::location::{Location, Service};
use crate::role;
use crate::transport::Transport;

/// Some servers respond with whole pages.
const ERROR_CHARS_MAX: usize = 400;
/// The codes with which the services answer valid credentials that lack a permission.
const DENIALS: [&str; 2] = ["AccessDenied", "AuthorizationPermissionMismatch"];

trait Store: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Store for T {}

pub(crate) struct Bucket {
    pub(crate) dialer: Dialer,
    location: Location,
    store: Box<dyn Store>,
}

impl Bucket {
    /// Sends no request.
    pub(crate) fn new(
        service: Service,
        location: &Location,
        dialer: Dialer,
        timeout: Duration,
    ) -> Result<Self, SinkError> {
        let server = match dialer.auth() {
            Auth::Azure { account, .. } => location.server(account),
            _ => location.server(""),
        };
        let transport = || dialer.http_client(&server, timeout).map(Transport);
        // The runtime repeats failed attempts, and shows their errors.
        let retry = RetryConfig { max_retries: 0, ..RetryConfig::default() };
        // Every builder must get credentials. Without them, it would ask the machine's metadata service.
        let store = match (service, dialer.auth()) {
            (Service::S3, _) if location.uses_role => {
                let text = |it: std::ffi::OsString| it.to_string_lossy().into_owned();
                let variables =
                    Vec::from_iter(std::env::vars_os().map(|it| (text(it.0), text(it.1))));
                let credentials =
                    role::credentials(&location.region, &variables).map_err(|why| {
                        SinkError::retryable(format!("cannot use the proxy's role: {why}"))
                    })?;
                let builder = s3(location, &server).with_credentials(credentials);
                builder.with_http_connector(transport()?).with_retry(retry).build().map(boxed)
            }
            (Service::S3, Auth::Aws { access_key_id, secret_access_key, session_token }) => {
                let mut builder = s3(location, &server)
                    .with_access_key_id(access_key_id)
                    .with_secret_access_key(secret_access_key);
                if !session_token.is_empty() {
                    builder = builder.with_token(session_token);
                }
                builder.with_http_connector(transport()?).with_retry(retry).build().map(boxed)
            }
            (Service::Azure, Auth::Azure { account, key, signature }) => {
                let builder = MicrosoftAzureBuilder::new()
                    .with_container_name(&location.bucket)
                    .with_account(account)
                    .with_endpoint(server.clone());
                let builder = match key.is_empty() {
                    true => builder.with_config(AzureConfigKey::SasKey, signature),
                    false => builder.with_access_key(key),
                };
                builder.with_http_connector(transport()?).with_retry(retry).build().map(boxed)
            }
            (Service::Google, Auth::Google { service_account_key }) => {
                // The base URL takes precedence over one in the key file, which the policy has not checked.
                let builder = GoogleCloudStorageBuilder::new()
                    .with_bucket_name(&location.bucket)
                    .with_base_url(&server)
                    .with_service_account_key(service_account_key);
                builder.with_http_connector(transport()?).with_retry(retry).build().map(boxed)
            }
            _ => return Err(SinkError::retryable(service.connection_needed())),
        };
        let store = store.map_err(|error| {
            let reason = dialer.redact(&error.to_string());
            SinkError::retryable(format!("the connection's credentials are not usable: {reason}"))
        })?;
        Ok(Self { dialer, location: location.clone(), store })
    }

    /// Creates or replaces an object with one request, so that it appears completely or not at all.
    pub(crate) async fn put(
        &self,
        file: File,
        content_type: &'static str,
    ) -> Result<(), SinkError> {
        let path = Path::parse([&*self.location.root, &file.path].concat());
        let path = path.map_err(SinkError::retryable)?;
        let attributes = Attributes::from_iter([(Attribute::ContentType, content_type)]);
        let options = PutOptions { attributes, ..PutOptions::default() };
        self.store.put_opts(&path, file.contents.into(), options).await.map(drop).map_err(|error| {
            SinkError::retryable(format!(
                "cannot write to {}: {}",
                self.location,
                self.cause(&error)
            ))
        })
    }

    /// Lists one object, which tests the address, the credentials and the bucket without writing.
    pub(crate) async fn check(&self) -> Option<Finding> {
        let options = PaginatedListOptions { max_keys: Some(1), ..PaginatedListOptions::default() };
        let root = Some(self.location.root.as_str()).filter(|root| !root.is_empty());
        let cause = self.cause(&self.store.list_paginated(root, options).await.err()?);
        let problem = format!("cannot list {}: {cause}", self.location);
        Some(if DENIALS.iter().any(|code| cause.contains(code)) {
            Finding::warning(format!(
                "{problem}; the target only writes, but that permission cannot be tested without writing"
            ))
        } else if cause.contains("NoSuchBucket") || cause.contains("ContainerNotFound") {
            Finding::error(problem).fixed_by(format!("create `{}`", self.location.bucket))
        } else {
            Finding::error(problem)
        })
    }

    /// The innermost cause in one line. The outer errors repeat the URL, which can contain a signature.
    fn cause(&self, error: &(dyn Error + 'static)) -> String {
        let causes = std::iter::successors(Some(error), |cause| (*cause).source());
        let mut text = self.dialer.redact(&causes.last().unwrap_or(error).to_string());
        if let Some(code) = element(&text, "Code") {
            let status = text.split('<').next().unwrap_or_default().trim_end();
            text = format!("{status} {code}: {}", element(&text, "Message").unwrap_or_default());
        }
        let text = text.trim_start_matches("Server returned non-2xx status code: ");
        let line = text.chars().take(ERROR_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c });
        let hint = match text {
            _ if text.contains("UnknownIssuer") => {
                "; put the certificate of the server's authority into `tls.authority` of the connection"
            }
            _ if text.contains("redirect without LOCATION") => {
                "; set `region` to that of the bucket"
            }
            _ if text.contains("x-amz-checksum") && self.location.has_checksums => {
                "; if the server has no such checksums, set `checksum: none`"
            }
            _ => "",
        };
        line.collect::<String>().trim_end_matches([' ', ':', '.']).to_owned() + hint
    }
}

fn s3(location: &Location, server: &str) -> AmazonS3Builder {
    let builder = AmazonS3Builder::new()
        .with_bucket_name(&location.bucket)
        .with_region(&location.region)
        .with_endpoint(server)
        .with_virtual_hosted_style_request(location.is_virtual_hosted);
    // The signature needs this hash anyway.
    if location.has_checksums { builder.with_checksum_algorithm(Checksum::SHA256) } else { builder }
}

fn boxed(store: impl Store) -> Box<dyn Store> {
    Box::new(store)
}

/// The text of an element in an XML error response.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    xml.split_once(&format!("<{name}>"))?.1.split('<').next()
}
