//! The keys in the state topics through which a retirement and a mirror that writes to its group inform each other.

use std::time::Duration;

use admin::Error;
use admin::scaling::copy::Mover;
use admin::scaling::group::Group;
use protocol::body::mirrors::{RELOCATION_KEY, Relocation, USAGE_KEY, Usage};
use protocol::mirrors::{mirror_id, state_topic};
use serde::de::DeserializeOwned;

/// A step looks this often, at this interval, whether the mirrors have answered.
const LOOKS: (usize, Duration) = (30, Duration::from_millis(200));

/// The use that a mirror of another cluster makes of a group, if the mirror has told it.
pub(super) async fn usage(group: &Group, id: &str) -> Result<Option<Usage>, Error> {
    read(group, id, USAGE_KEY).await
}

/// The relocations to a group whose mirrors still need their old queues, each with the id of its mirror.
pub(super) async fn pending(target: &Group) -> Result<Vec<(String, Relocation)>, Error> {
    let mut all = Vec::new();
    for topic in target.topics().await?.topic_config_table.into_keys() {
        if let Some(id) = mirror_id(&topic).filter(|id| topic == state_topic(id, &target.name)) {
            let found = read::<Relocation>(target, id, RELOCATION_KEY).await?;
            all.extend(found.map(|it| (id.to_owned(), it)));
        }
    }
    Ok(all)
}

pub(super) async fn announce(target: &Group, id: &str, new: &Relocation) -> Result<(), Error> {
    let topic = state_topic(id, &target.name);
    let text = serde_json::json!(new).to_string();
    let offset = target.get(&topic, RELOCATION_KEY).await?.map(|it| it.0);
    target.put(&topic, offset, &[(RELOCATION_KEY, text.as_bytes())]).await.map(drop)
}

/// Waits briefly until each mirror has read its relocation. Returns those that are still pending.
pub(super) async fn wait(mover: &Mover) -> Result<Vec<(String, Relocation)>, Error> {
    let mut all = Vec::new();
    for _ in 0..LOOKS.0 {
        all = pending(&mover.target).await?;
        all.retain(|it| it.1.broker == mover.source.name);
        if all.iter().all(|it| it.1.unprocessed.is_some()) {
            break;
        }
        tokio::time::sleep(LOOKS.1).await;
    }
    Ok(all)
}

/// Fails while a mirror still reads its checkpoints on the retiring group. Without them, it would copy everything again.
pub(super) async fn require_mapped(mover: &Mover) -> Result<(), Error> {
    let Some((id, it)) = wait(mover).await?.into_iter().find(|it| !it.1.is_mapped) else {
        return Ok(());
    };
    Err(Error::Invalid(format!(
        "the mirror `{}` of another cluster has not followed its queues yet; try again when it runs, or delete the \
         topic `{}` if the mirror no longer exists",
        it.name,
        state_topic(&id, &mover.target.name)
    )))
}

/// The reason why a retirement waits for a pending relocation.
pub(super) fn reason(relocation: &Relocation, topic: &str) -> String {
    match relocation.unprocessed {
        Some(_) => "a switch would need these copies, until the rules and flows at the source have processed them; \
                    resume those that are paused, and the mirror"
            .to_owned(),
        None if relocation.is_mapped => "it has yet to release its old queues; start a proxy that runs it".to_owned(),
        None => format!(
            "it has yet to follow its queues; start a proxy that runs it, or delete the topic `{topic}` if the mirror \
             no longer exists"
        ),
    }
}

async fn read<T: DeserializeOwned>(group: &Group, id: &str, key: &str) -> Result<Option<T>, Error> {
    let stored = group.get(&state_topic(id, &group.name), key).await?;
    let value = stored.filter(|it| !it.1.is_empty()).map(|it| serde_json::from_slice(&it.1));
    value.transpose().map_err(|it| Error::unreadable(&group.address, format!("{key}: {it}")))
}
