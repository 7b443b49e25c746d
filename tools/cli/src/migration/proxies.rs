//! Guards the changes of rules through a proxy of release 0.5.0, which drops their waiting events without a question.

use anyhow::Result;
use api_types::lists::Page;
use protocol::level::{Feature, Level, SUPPORTED_HEADER};
use serde::de::IgnoredAny;

use crate::events::http::Endpoint;
use crate::terminal;

/// The path that shows the stored rules which a request to `path` can change.
pub(crate) fn rules_behind(path: &str) -> Option<String> {
    match Vec::from_iter(path.split(['/', '?']).skip(2))[..] {
        ["apply", ..] => Some("/v1/rules?limit=1".to_owned()),
        ["buses", bus, "rules", rule, ..] => Some(format!("/v1/buses/{bus}/rules/{rule}")),
        _ => None,
    }
}

/// Asks the user if the proxy has these rules and would not ask itself. Returns whether later requests need no check.
pub(crate) fn confirm_uncounted_losses(endpoint: &Endpoint<'_>, rules: &str) -> Result<bool> {
    let (supported, has_rule) =
        endpoint.stream("GET", rules, "application/json", "", |response| {
            let header = response.headers().get(SUPPORTED_HEADER);
            let supported = header.and_then(|value| value.to_str().ok()?.parse::<Level>().ok());
            let is_found = response.status().is_success();
            // The response for a single rule is no page.
            let page = serde_json::from_reader::<_, Page<IgnoredAny>>(response);
            let is_empty = page.is_ok_and(|page| page.items.is_empty());
            Ok((supported.unwrap_or_default(), is_found && !is_empty))
        })?;
    if supported.allows(Feature::CountedWaitingEvents) {
        return Ok(true);
    }

    if has_rule {
        terminal::require_confirmation(
            "change rules through a proxy of the previous release, which drops their waiting events without a question",
        )?;
    }
    Ok(has_rule)
}
