//! Parses the URL and the endpoint of a target.

use connector::Settings;
use events::rule::Invalid;
use reqwest::Url;

use crate::layout;

const BUCKET_BYTES_MAX: usize = 222;
const ENDPOINT_BYTES_MAX: usize = 1024;
const REGION_BYTES_MAX: usize = 63;
/// The domains of OSS, COS and Google, which have checksums of their own.
const WITHOUT_CHECKSUMS: [&str; 3] = [".aliyuncs.com", ".myqcloud.com", ".googleapis.com"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Service {
    S3,
    Azure,
    Google,
}

/// The place to which a target writes.
#[derive(Debug, Clone)]
pub(crate) struct Location {
    /// `None` stands for the proxy's `eventFileDirectory`.
    pub(crate) service: Option<Service>,
    /// The bucket or container, or the first folder in `eventFileDirectory`.
    pub(crate) bucket: String,
    /// The folders within the bucket, each followed by a slash.
    pub(crate) root: String,
    pub(crate) region: String,
    pub(crate) is_virtual_hosted: bool,
    pub(crate) has_checksums: bool,
    /// Whether requests are signed with the role of the proxy.
    pub(crate) uses_role: bool,
    endpoint: Option<String>,
}

impl Service {
    pub(crate) fn connection_needed(self) -> String {
        let kind = match self {
            Self::S3 => "`aws`, or `credentials: instance` for the proxy's own role",
            Self::Azure => "`azure`",
            Self::Google => "`google`",
        };
        format!("this `url` needs a connection of the type {kind}")
    }
}

impl Location {
    pub(crate) fn new(settings: &Settings) -> Result<Self, Invalid> {
        let url = parse_url(settings.required("url")?);
        let (service, bucket, root) = url.map_err(|why| Invalid::new("config.url", why))?;
        let is_s3 = service == Some(Service::S3);
        for (key, applies, urls) in [
            ("endpoint", service.is_some(), "s3://, az:// and gs://"),
            ("region", is_s3, "s3://"),
            ("addressing", is_s3, "s3://"),
            ("checksum", is_s3, "s3://"),
            ("credentials", is_s3, "s3://"),
        ] {
            if !applies && settings.text(key).is_some() {
                let reason = format!("applies only to {urls} URLs; remove it");
                return Err(Invalid::new(format!("config.{key}"), reason));
            }
        }
        let endpoint = settings.text("endpoint").map(parse_endpoint).transpose();
        let endpoint = endpoint.map_err(|why| Invalid::new("config.endpoint", why))?;
        let is_virtual_hosted = match settings.text("addressing") {
            Some(style) => style == "virtual",
            // Amazon's certificates do not cover a name with a dot, and host names lose their case.
            None => {
                let is_label = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
                is_s3 && endpoint.is_none() && bucket.chars().all(is_label)
            }
        };
        if is_virtual_hosted && endpoint.as_ref().is_some_and(|url| url.domain().is_none()) {
            let reason = "`virtual` needs an `endpoint` with a host name, not an IP address";
            return Err(Invalid::new("config.addressing", reason));
        }
        let domain = endpoint.as_ref().and_then(Url::domain).unwrap_or_default();
        let has_checksums = match settings.text("checksum") {
            Some(algorithm) => algorithm != "none",
            None => !WITHOUT_CHECKSUMS.iter().any(|it| domain.ends_with(it)),
        };
        Ok(Self {
            has_checksums,
            uses_role: settings.text("credentials") == Some("instance"),
            service,
            bucket: bucket.to_owned(),
            root,
            region: settings.text("region").unwrap_or("us-east-1").to_owned(),
            is_virtual_hosted,
            endpoint: endpoint.map(|url| url.as_str().trim_end_matches('/').to_owned()),
        })
    }

    /// The URL with which all requests begin. Only Azure needs `account`.
    pub(crate) fn server(&self, account: &str) -> String {
        let server = self.endpoint.clone().unwrap_or_else(|| match self.service {
            Some(Service::Azure) => format!("https://{account}.blob.core.windows.net"),
            Some(Service::Google) => "https://storage.googleapis.com".to_owned(),
            _ if self.region.starts_with("cn-") => {
                format!("https://s3.{}.amazonaws.com.cn", self.region)
            }
            _ => format!("https://s3.{}.amazonaws.com", self.region),
        });
        match self.is_virtual_hosted {
            true => server.replacen("://", &format!("://{}.", self.bucket), 1),
            false => server,
        }
    }
}

/// Shows the URL, with a slash at its end.
impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scheme = SCHEMES.iter().find(|it| it.1 == self.service).map_or("", |it| it.0);
        write!(f, "{scheme}://{}/{}", self.bucket, self.root)
    }
}

const SCHEMES: [(&str, Option<Service>); 4] = [
    ("s3", Some(Service::S3)),
    ("az", Some(Service::Azure)),
    ("gs", Some(Service::Google)),
    ("file", None),
];

pub(crate) fn check_url(url: &str) -> Result<(), String> {
    parse_url(url).map(drop)
}

/// Returns the service, the bucket and the folders. As in the tools of the clouds, the folders are not percent-decoded.
fn parse_url(url: &str) -> Result<(Option<Service>, &str, String), String> {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let Some((_, service)) = SCHEMES.into_iter().find(|it| it.0 == scheme) else {
        return Err("must begin with s3://, az://, gs:// or file://; put the server's address into `endpoint`".to_owned());
    };
    if service.is_none() && rest.starts_with('/') {
        return Err(
            "must name a folder within the proxy's `eventFileDirectory`, such as file://lake, not an absolute path"
                .to_owned(),
        );
    }
    let (bucket, folders) = rest.split_once('/').unwrap_or((rest, ""));
    let is_valid = bucket.len() <= BUCKET_BYTES_MAX
        && bucket.starts_with(|c: char| c.is_ascii_alphanumeric())
        && bucket.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    if !is_valid {
        return Err(format!(
            "the name after `://` must begin with a letter or a digit, and have at most {BUCKET_BYTES_MAX} letters, \
             digits, `.`, `_` or `-`"
        ));
    }
    layout::check_folders(folders)?;
    Ok((service, bucket, layout::with_slash(folders)))
}

pub(crate) fn check_endpoint(text: &str) -> Result<(), String> {
    parse_endpoint(text).map(drop)
}

/// This is strict because `object_store` panics on a URL that one of its two URL parsers rejects.
fn parse_endpoint(text: &str) -> Result<Url, String> {
    let is_plain = |part: &str, others: &str| {
        part.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
    };
    let url = text.parse::<Url>().ok().filter(|url| {
        matches!(url.scheme(), "http" | "https")
            && text.len() <= ENDPOINT_BYTES_MAX
            && is_plain(text, "-._:/[]")
            && is_plain(url.path(), "-._/")
    });
    url.ok_or_else(|| {
        format!(
            "must be an http:// or https:// URL of at most {ENDPOINT_BYTES_MAX} bytes, without a user, a query or \
             special characters; credentials belong in a connection"
        )
    })
}

/// The region can become part of a host name.
pub(crate) fn check_region(name: &str) -> Result<(), String> {
    let is_valid = (1..=REGION_BYTES_MAX).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    let reason = || format!("must have 1 to {REGION_BYTES_MAX} letters, digits, `-` or `_`");
    is_valid.then_some(()).ok_or_else(reason)
}
