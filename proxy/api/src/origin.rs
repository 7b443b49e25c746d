//! The protection against requests that a browser sends on behalf of another site.

use remoting::http::{Request, StatusCode, is_webhook_origin};

use crate::error::{Error, Result};

/// The console sends this header. A page of another origin cannot, because the API answers no CORS preflight.
const CONSOLE_HEADER: &str = "x-ferromq";

pub(crate) fn is_from_console(request: &Request) -> bool {
    request.header(CONSOLE_HEADER) == Some("console")
}

/// Whether a browser reports that the user or a page of this origin started the request. Browsers omit the report
/// over plain HTTP, where the cookie's `SameSite` attribute applies alone.
pub(crate) fn is_own_navigation(request: &Request) -> bool {
    matches!(request.header("sec-fetch-site"), None | Some("same-origin" | "none"))
}

/// Refuses a request from a page of another origin. Webhook senders put a plain host name into `Origin`.
pub(crate) fn check(request: &Request, is_for_senders: bool) -> Result<()> {
    let Some(origin) = request.headers.get("origin") else { return Ok(()) };
    let origin = origin.to_str().unwrap_or("null");
    let host = request.header("host");
    // A reverse proxy often passes the host name without its port. The browser's own verdict then decides.
    let lost_port = request.header("sec-fetch-site") == Some("same-origin")
        && origin.rsplit_once(':').is_some_and(|(name, _)| !is_cross_origin(Some(name), host));
    if !is_cross_origin(Some(origin), host)
        || lost_port
        || is_for_senders && is_webhook_origin(origin)
    {
        return Ok(());
    }
    let message = "cross-origin requests are not allowed; a reverse proxy must pass the `Host` header unchanged";
    Err(Error::new(StatusCode::FORBIDDEN, message).code("crossOrigin"))
}

/// Whether a browser sent the request on behalf of another site's page, which may be cross-site request forgery.
pub fn is_cross_origin(origin: Option<&str>, host: Option<&str>) -> bool {
    let Some(origin) = origin else { return false };
    origin.split_once("://").is_none_or(|(_, own)| Some(own) != host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_of_another_server_may_not_ask() {
        for (origin, host, cross_origin) in [
            (None, Some("127.0.0.1:8081"), false),
            (Some("http://127.0.0.1:8081"), Some("127.0.0.1:8081"), false),
            (Some("https://evil.example"), Some("127.0.0.1:8081"), true),
            (Some("null"), Some("127.0.0.1:8081"), true),
            (Some("null"), None, true),
            (Some("http://127.0.0.1:9000"), Some("127.0.0.1:8081"), true),
        ] {
            assert_eq!(is_cross_origin(origin, host), cross_origin, "{origin:?}");
        }
    }
}
