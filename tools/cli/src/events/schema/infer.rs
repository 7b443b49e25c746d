//! `ferromq schema infer`: derives a JSON Schema from stored messages.

use anyhow::{Result, bail, ensure};
use clap::Args;
use serde_json::{Value, json};

use super::flags::Settings;
use super::name::{Name, NameFlags};
use super::{event_type, save};
use crate::events::catalog::format::Place;
use crate::events::catalog::requests;
use crate::events::flags::Since;
use crate::events::numbers;
use crate::events::print::{list, text};
use crate::events::server::{Server, encoded, has_status};
use crate::failure::Failure;

const EVENTS_DEFAULT: usize = 1000;
/// The tags that an error names.
const TAGS_MAX: usize = 10;

#[derive(Debug, Clone, Args)]
#[command(
    after_help = "On a bus, the events of the last 24 hours are sampled; on a topic, the newest 1,000 messages."
)]
pub(super) struct InferArgs {
    #[command(flatten)]
    name: NameFlags,
    #[command(flatten)]
    since: Since,
    /// The maximum number of events to sample [default: 1000]
    #[arg(long)]
    limit: Option<usize>,
    /// Save the schema instead of printing it.
    #[arg(long)]
    save: bool,
}

pub(super) fn run(server: &Server, bus: Option<&str>, args: &InferArgs) -> Result<()> {
    let given = args.name.name(bus)?;
    let name = match &given {
        Name::Subject(subject) => Name::described_by(server, subject)?,
        name => name.clone(),
    };

    let schema = match (&name, name.place()) {
        (Name::Bus { bus, kind: Some(kind) }, _) => {
            let limit = args.limit.unwrap_or(EVENTS_DEFAULT);
            let from_ms = args.since.or_hours_ago(24);
            let path =
                format!("{}/infer?limit={limit}&fromMs={from_ms}", event_type::path(bus, kind));
            server.exact().query(&path, "")?["schema"].clone()
        }
        (Name::Topic { .. }, Some(place)) => {
            let reason = "--since and --limit apply only to a bus; on a topic, the newest 1,000 messages are sampled";
            ensure!(
                args.limit.is_none() && args.since.given().is_none(),
                Failure::Wrong(reason.to_owned())
            );
            of_topic(server, &name, &place)?
        }
        _ => bail!(Failure::Wrong("name the event type whose events are sampled".to_owned())),
    };

    if !args.save {
        return server.out.show(&schema);
    }
    let file = json!({"format": "json", "schema": numbers::to_json(&schema), "references": []});
    save::register(server, &given, Some(&file), &Settings::default(), false)
}

/// The catalogue samples one tag at a time, so a whole topic must have only one.
fn of_topic(server: &Server, name: &Name, place: &Place) -> Result<Value> {
    let channel = encoded(&place.channel);
    let tags = match &place.r#type {
        Some(tag) => vec![tag.clone()],
        None => {
            match requests::all(server, "/v1/catalog/types", &format!("&channel={channel}")) {
                // The catalogue learns of a topic some seconds after its first message.
                Err(error) if has_status(&error, &[404]) => Vec::new(),
                types => list(&types?.0).map(|row| text(&row["type"])).collect(),
            }
        }
    };

    let tag = match &tags[..] {
        [tag] => encoded(tag),
        [] => bail!(Failure::NotFound(
            "the catalogue knows no messages of this topic; send some, and try again in a few seconds".to_owned()
        )),
        _ => bail!(Failure::Wrong(format!(
            "the topic has the tags `{}`; name one, as in `ferromq schema infer TAG {name}`",
            tags[..tags.len().min(TAGS_MAX)].join("`, `")
        ))),
    };
    let answer =
        server.get(&format!("/v1/catalog/inferred-schema?channel={channel}&type={tag}"))?;
    // The schema of no messages would accept everything, or nothing.
    ensure!(answer["messages"] != 0, "the newest messages have no JSON to infer a schema from");
    Ok(answer["schema"].clone())
}
