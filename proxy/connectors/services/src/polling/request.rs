//! Builds the requests of a poller. Credentials and headers go only to the origin of the configured URL.

use std::sync::Arc;

use connector::{Answer, Call, Context, Settings, SourceError, SourceSetup};
use events::rule::Invalid;
use reqwest::Url;

use super::position::Position;
use crate::text;

const LINK_BYTES_MAX: usize = 4096;

#[derive(Debug)]
pub(super) struct Requests {
    first: Url,
    settings: Settings,
    connection: Option<String>,
    context: Arc<Context>,
}

impl Requests {
    pub(super) fn new(setup: &SourceSetup, context: Arc<Context>) -> Result<Self, Invalid> {
        let first = Url::parse(setup.settings.required("url")?);
        let first = first.map_err(|why| Invalid::new("config.url", why))?;
        Ok(Self {
            first,
            settings: setup.settings.clone(),
            connection: setup.connection.clone(),
            context,
        })
    }

    /// The configured URL without its query.
    pub(super) fn source(&self) -> String {
        self.first.origin().ascii_serialization() + self.first.path()
    }

    pub(super) fn url(&self, position: &Position) -> Result<Url, SourceError> {
        if let Some(link) = &position.link {
            return Url::parse(link).map_err(SourceError::new);
        }
        let mut url = self.first.clone();
        if let (Some(name), Some(cursor)) =
            (self.settings.text("cursorParameter"), &position.cursor)
        {
            remove_from_query(&mut url, |known| known == name);
            url.query_pairs_mut().append_pair(name, cursor);
        }
        Ok(url)
    }

    pub(super) async fn fetch(&self, position: &Position) -> Result<(Url, Answer), SourceError> {
        let url = self.url(position)?;
        let is_home = url.origin() == self.first.origin();
        let body = self.settings.text("body").filter(|_| is_home);
        let mut headers = Vec::from_iter(body.map(|_| ("content-type", "application/json")));
        headers.extend(self.settings.prefixed("header.").into_iter().filter(|_| is_home));
        let condition = position.condition.as_ref().filter(|_| body.is_none());
        headers.extend(condition.map(|(name, value)| (name.as_str(), value.as_str())));
        let call = Call {
            method: if body.is_some() { "POST" } else { "GET" }.to_owned(),
            url: url.to_string(),
            headers: headers.into_iter().map(|(name, value)| (name.into(), value.into())).collect(),
            body: body.unwrap_or_default().to_owned().into(),
            connection: self.connection.clone().filter(|_| is_home),
            timeout: self.settings.duration("timeout").unwrap_or_default(),
            response_bytes_max: self.settings.integer("responseBytesMax").unwrap_or(0) as usize,
        };
        Ok((url, call.fetch(&self.context).await?))
    }

    /// Makes the link on the page `from` absolute. A page that links to itself is the last one.
    pub(super) fn resolve(&self, from: &Url, link: &str) -> Result<Option<String>, SourceError> {
        let mut url =
            follow(from, link).map_err(|why| SourceError(format!("the next page's URL {why}")))?;
        if let Some(name) = &self.connection {
            // A server may repeat the connection's query parameters in its links, and a position must not store them.
            let connection = self.context.services.connection(name).map_err(SourceError)?;
            remove_from_query(&mut url, |name| {
                connection.invocation.query.iter().any(|it| it.name == name)
            });
        }
        Ok((url != *from).then(|| url.into()))
    }

    pub(super) fn quote(&self, message: &str) -> String {
        let dialer = self.context.dialer(self.connection.as_deref());
        dialer.map_or_else(|error| error.message, |dialer| text::quote(&dialer, message))
    }
}

fn follow(from: &Url, link: &str) -> Result<Url, String> {
    let mut url = from.join(link).map_err(|why| format!("is invalid: {why}"))?;
    url.set_fragment(None);
    if url.as_str().len() > LINK_BYTES_MAX {
        return Err(format!("exceeds the limit of {LINK_BYTES_MAX} bytes"));
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err("must not contain a user or a password".to_owned());
    }
    if url.scheme() != "https" && url.scheme() != from.scheme() {
        return Err(format!("must begin with {}://", from.scheme()));
    }
    Ok(url)
}

fn remove_from_query(url: &mut Url, is_removed: impl Fn(&str) -> bool) {
    let (removed, kept): (Vec<_>, Vec<_>) =
        url.query_pairs().into_owned().partition(|(name, _)| is_removed(name));
    if !removed.is_empty() {
        url.set_query(None);
        if !kept.is_empty() {
            url.query_pairs_mut().extend_pairs(kept);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_keeps_tls_and_has_no_credentials() {
        let from = Url::parse("https://a.example.com/v1/list?page=1").unwrap();
        assert_eq!(
            follow(&from, "?page=2#x").unwrap().as_str(),
            "https://a.example.com/v1/list?page=2"
        );
        for bad in ["http://a.example.com/", "file:///x", "https://u:p@a.example.com/"] {
            assert!(follow(&from, bad).is_err(), "{bad}");
        }
    }
}
