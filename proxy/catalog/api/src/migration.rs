//! Moves the formats that earlier releases have stored inside declarations to their subjects.
//!
//! Release 0.5.0 reads a format only from its declaration, so formats stay there at cluster level 1. From level 2, the
//! subject first gets the setting `decoding`, and then the declaration loses the format. Until then, the format in the
//! declaration applies, so a crash between the two writes changes nothing, and any proxy can repeat them.

use std::sync::Arc;
use std::time::Duration;

use api::Result;
use catalog::declaration::{ChannelDeclaration, Declaration, TypeDeclaration};
use formats::Format;
use futures_util::future::BoxFuture;
use registry::FormatChange;
use registry::name::Scope;
use serde::Deserialize;
use tracing::{debug, info, warn};

use crate::format;
use crate::state::Catalogs;
use crate::store::{self, Store};

/// The kind of the records of [`Registered`], which have the keys of their declarations.
const REGISTERED: &str = "registered";
/// The least time between two passes.
const PAUSE: Duration = Duration::from_secs(3);

/// What an earlier release has added to the registry for a format.
#[derive(Deserialize)]
struct Registered {
    /// The subject, the number and the id of each version.
    versions: Vec<(String, u32, u32)>,
}

/// Moves the formats as soon as the level allows it, and also those that a restore brings later.
pub fn migrate_formats(catalogs: Arc<Catalogs>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Some(store) = &catalogs.store else { return };
        let mut records = store::records(&store.definitions).watch();
        let following = async {
            loop {
                let is_done = move_all(store).await.unwrap_or_else(|error| {
                    debug!(%error, "cannot move the formats of the catalogue; retrying");
                    false
                });
                if is_done && records.changed().await.is_err() {
                    return;
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        catalogs.context.shutdown.run_until_cancelled(following).await;
    })
}

/// Returns false while formats wait for the level.
async fn move_all(store: &Store) -> Result<bool> {
    if store.definitions.declared_scopes().is_empty() {
        return Ok(true);
    }
    store.definitions.require_current().await?;
    if !store.subjects.allows_decoding().await? {
        return Ok(false);
    }

    for scope in store.definitions.declared_scopes() {
        let outcome = match scope.kind {
            Some(_) => Box::pin(move_one::<TypeDeclaration>(store, &scope)).await,
            None => Box::pin(move_one::<ChannelDeclaration>(store, &scope)).await,
        };
        match outcome {
            Err(error) if error.status.is_server_error() => return Err(error),
            Err(error) if store.definitions.declared_format(&scope).is_some() => warn!(
                declaration = key_of(&scope),
                %error,
                "cannot move a format to its subject; it stays in its declaration, and still decodes"
            ),
            _ => {}
        }
    }
    Ok(true)
}

/// The declaration keeps its `revision`, because users see no change.
async fn move_one<D: Declaration>(store: &Store, scope: &Scope) -> Result<()> {
    let key = key_of(scope);
    let Some(record) = store.record(D::KIND, &key) else { return Ok(()) };
    let Ok(mut declaration) = store::decode::<D>(&record.value) else { return Ok(()) };
    let Some(format) = declaration.format().and_then(|(.., format)| format.take()) else {
        return Ok(());
    };

    // A user's later change of the format must not be undone.
    let is_due = || store.record(D::KIND, &key).is_some_and(|it| it.revision == record.revision);
    let change = change(store, scope.clone(), Some(format)).await?;
    let change = FormatChange { deletes_versions: false, ..change };
    store.subjects.change_format(change, &is_due, false).await?;

    let revision = declaration.revision().take().unwrap_or_default();
    let value = store::encode(&declaration, revision).into();
    if store.replace(D::KIND, &key, Some(value), Some(record.revision)).await? {
        store.delete(REGISTERED, &key).await?;
        info!(declaration = key, "moved a format to its subject");
    }
    Ok(())
}

/// The change that sets a format. At level 1, its subject gets only the versions.
pub(crate) async fn change(
    store: &Store,
    scope: Scope,
    format: Option<Format>,
) -> Result<FormatChange> {
    Ok(FormatChange {
        sets_decoding: store.subjects.allows_decoding().await?,
        added: added(store, &scope),
        ..FormatChange::new(scope, format)
    })
}

/// The change that removes a format, if the scope has one.
pub(crate) fn removal(store: &Store, scope: Scope) -> Option<FormatChange> {
    store.definitions.format(&scope)?;
    Some(FormatChange { added: added(store, &scope), ..FormatChange::new(scope, None) })
}

/// The declaration to store beside these changes. It keeps its format only if no subject has or gets it.
pub(crate) fn stored_form<D: Declaration>(
    store: &Store,
    mut declaration: D,
    changes: &[FormatChange],
) -> D {
    if let Some((channel, name, format)) = declaration.format() {
        let is_in_subject = match changes.first() {
            Some(change) => change.sets_decoding,
            None => store.definitions.declared_format(&format::scope(channel, name)).is_none(),
        };
        format.take_if(|_| is_in_subject);
    }
    declaration
}

fn added(store: &Store, scope: &Scope) -> Vec<(String, u32, u32)> {
    let record = store.record(REGISTERED, &key_of(scope));
    let registered = record.and_then(|record| record.value.read::<Registered>().ok());
    registered.map(|it| it.versions).unwrap_or_default()
}

/// The key of a scope's declaration.
fn key_of(Scope { channel, kind }: &Scope) -> String {
    kind.as_ref().map_or_else(|| channel.clone(), |kind| format!("{channel}/{kind}"))
}
