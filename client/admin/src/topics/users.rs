//! Finds the rules, flows and mirrors that use a topic, for the plan of its deletion.

use protocol::body::ClusterInfo;

use crate::cluster::Master;
use crate::error::Error;
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::inspector::TopicUser;
use crate::mirrors;
use crate::stored::Definitions;

/// The hazard of deleting a topic in use. Other hazards report definitions and masters that cannot be read.
pub(super) async fn hazard(
    admin: &Admin,
    info: &ClusterInfo,
    masters: &[Master],
    topic: &str,
) -> Option<Hazard> {
    let mut users = of_definitions(admin, info, topic).await.unwrap_or_default();
    for master in masters {
        let registered = mirrors::registered(&admin.cluster, &master.address, Some(topic)).await;
        for mirror in registered.ok().flatten().unwrap_or_default() {
            let title = format!("the {}", mirrors::title(&mirror));
            if mirrors::needs(&mirror, topic) && users.iter().all(|user| user.title != title) {
                let resource = mirror.reader.map(|reader| (auth::Kind::Mirror, reader.name));
                users.push(TopicUser { title, resource });
            }
        }
    }
    (!users.is_empty()).then_some(Hazard::TopicInUse { users })
}

async fn of_definitions(
    admin: &Admin,
    info: &ClusterInfo,
    topic: &str,
) -> Result<Vec<TopicUser>, Error> {
    let stored = Definitions::read(&admin.cluster, info).await?;
    let buses = admin.inspectors.buses_of(&stored, topic)?;

    let mut users = Vec::new();
    for inspector in admin.inspectors.of(&stored)? {
        users.extend(inspector.topic_users(&stored, topic, &buses)?);
    }
    users.sort_by(|one, other| one.title.cmp(&other.title));
    Ok(users)
}
