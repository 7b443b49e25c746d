//! Turns the hazards of a plan into status 409 or 503.

use admin::hazard::{Hazard, Severity, Summary};
use admin::inspector::TopicUser;
use admin::masters::MissingBroker;
use auth::Kind;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::caller::Caller;
use crate::error::{Error, Result};
use crate::permission::LIST;
use crate::version;

/// The query of a change that can have hazards.
#[derive(Debug, Deserialize, JsonSchema)]
pub struct ForceQuery {
    /// Accepts the hazards of the severity `confirmation`. Without it, they fail with status 409.
    #[serde(default)]
    pub force: bool,
}

/// Fails unless the hazards allow the change, and returns them without the names that the caller may not list.
/// `is_confirmed` is true with `force` and in a dry run. With the version of a dry run, it confirms only its hazards.
pub fn guard(caller: &Caller, hazards: &[Hazard], is_confirmed: bool) -> Result<Vec<Hazard>> {
    let summaries = hazards.iter().map(Hazard::summary);
    let confirmed = summaries.filter(|it| it.severity == Severity::Confirmation);
    version::check_effect(Vec::from_iter(confirmed.map(|it| it.kind)))?;

    let hazards: Vec<_> = hazards.iter().map(|it| visible(caller, it.clone())).collect();
    check(&hazards, is_confirmed).map(|()| hazards)
}

/// Like [`guard`], for hazards that name nothing but the changed object.
pub fn check(hazards: &[Hazard], is_confirmed: bool) -> Result<()> {
    // This comes first, because `force` does not help.
    for hazard in hazards {
        if let Hazard::AbsentMasters { brokers } = hazard
            && let Some(first) = brokers.first()
        {
            return Err(unavailable(first).with("hazards", json!(hazards)));
        }
    }
    for hazard in hazards {
        let Summary { kind, severity, effect } = hazard.summary();
        let advice = match severity {
            Severity::Confirmation if !is_confirmed => "set `force` to make it anyway",
            Severity::Repair | Severity::Refusal => "this API does not make such a change",
            Severity::Warning | Severity::Incomplete | Severity::Confirmation => continue,
        };
        let error = Error::conflict(format!("the change would {effect}; {advice}"));
        let error = error.code(kind).with("hazards", json!(hazards));
        return Err(match hazard {
            Hazard::InternalObject { kind, name, .. } => {
                error.with("kind", *kind).with("name", name.as_str())
            }
            _ => error.with("warnings", warnings(hazard)),
        });
    }
    Ok(())
}

/// The error for a change that is not made, because a broker group is away.
pub fn unavailable(missing: &MissingBroker) -> Error {
    let message = format!("{}; nothing was changed", admin::Error::from(missing.clone()));
    Error::unavailable(message).with("broker", missing.broker.as_str())
}

/// The sentences of a hazard that needs `force`, in the form that the console translates.
pub fn warnings(hazard: &Hazard) -> Vec<String> {
    match (hazard, hazard.summary()) {
        (Hazard::HiddenMessages { places, .. }, _) => places.clone(),
        (Hazard::ChangedType { topic, from, to }, _) => vec![format!(
            "the type of {topic} changes from {from} to {to}, so its gRPC and HTTP producers can send only {to} messages"
        )],
        (_, Summary { severity: Severity::Warning, .. }) => Vec::new(),
        (_, Summary { effect, .. }) => vec![format!("the change would {effect}")],
    }
}

fn visible(caller: &Caller, mut hazard: Hazard) -> Hazard {
    match &mut hazard {
        Hazard::HiddenMessages { topics, places } if !caller.may(Kind::Group, "", LIST) => {
            *places = topics.iter().map(|topic| format!("unread messages in {topic}")).collect();
        }
        Hazard::ShortenedRetention { losses, without_groups }
            if !caller.may(Kind::Group, "", LIST) =>
        {
            losses.clone_from(without_groups);
        }
        Hazard::ReroutedOrderKeys { topics } | Hazard::StoppedSends { topics, .. }
            if !caller.may(Kind::Topic, "", LIST) =>
        {
            *topics = vec!["topics that you may not list".to_owned()];
        }
        Hazard::UncopiedMessages { places } | Hazard::RemovedCopies { places }
            if caller.sight().is_team() =>
        {
            *places = vec!["an administrator sees the mirrors".to_owned()];
        }
        Hazard::TopicInUse { users } => {
            let count = users.len();
            users.retain(|user| {
                user.resource.as_ref().is_none_or(|(kind, name)| caller.may(*kind, name, LIST))
            });
            if users.len() < count {
                let title = "definitions that you may not see".to_owned();
                users.push(TopicUser { title, resource: None });
            }
        }
        Hazard::OpenTransactions { ids, .. } if caller.sight().is_team() => {
            *ids = vec![format!("{} in all", ids.len())];
        }
        _ => {}
    }
    hazard
}
