//! The links to the consoles of other clusters: their setting and their route.

use std::str::FromStr;
use std::sync::Arc;

use api::{Call, Json, Permission, Routes, Table};
use http::Uri;
use schemars::JsonSchema;
use serde::Serialize;

const LINKS_MAX: usize = 50;
const NAME_CHARS_MAX: usize = 64;
const URL_BYTES_MAX: usize = 2048;

/// The consoles of other clusters, from the proxy's setting `consoleLinks`.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
pub struct ConsoleLinks {
    links: Vec<ConsoleLink>,
}

#[derive(Debug, Clone, Serialize, JsonSchema)]
struct ConsoleLink {
    name: String,
    /// It begins with `http://` or `https://`.
    url: String,
}

impl FromStr for ConsoleLinks {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut links = Vec::<ConsoleLink>::new();
        for entry in text.split(',').filter(|it| !it.trim().is_empty()) {
            let (name, url) = entry.split_once('=').ok_or("write each link as NAME=URL")?;
            let name = name.trim().to_owned();
            let url = url.trim().to_owned();
            if !(1..=NAME_CHARS_MAX).contains(&name.chars().count())
                || links.iter().any(|it| it.name == name)
            {
                return Err(format!(
                    "each link needs its own name of 1 to {NAME_CHARS_MAX} characters"
                ));
            }
            if !is_web_address(&url) {
                return Err(format!(
                    "the URL of `{name}` must begin with http:// or https://, and have a host, no credentials and at most {URL_BYTES_MAX} bytes"
                ));
            }
            if links.len() == LINKS_MAX {
                return Err(format!("at most {LINKS_MAX} links are allowed"));
            }
            links.push(ConsoleLink { name, url });
        }
        Ok(Self { links })
    }
}

fn is_web_address(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else { return false };
    url.len() <= URL_BYTES_MAX
        && matches!(uri.scheme_str(), Some("http" | "https"))
        && uri.authority().is_some_and(|it| !it.host().is_empty() && !it.as_str().contains('@'))
}

pub(crate) fn routes(links: &ConsoleLinks) -> Table {
    let mut routes = Routes::new(Arc::new(links.clone()));
    routes.get(
        "/v1/console-links",
        "List the consoles of other clusters",
        Permission::AnyUser,
        list,
    );
    routes.into()
}

async fn list(links: Arc<ConsoleLinks>, _: Call) -> api::Result<Json<ConsoleLinks>> {
    Ok(Json(ConsoleLinks::clone(&links)))
}
