//! An unordered and an ordered group that pop. Their consumers fail, return messages and stall.

use std::rc::Rc;

use anyhow::Result;

use super::scaling::Scaling;
use crate::ledger::Guarantee;
use crate::pops::PopGroup;
use crate::traffic::{self, Sequence};
use crate::world::{Activity, World};

const GROUPS: [(&str, Guarantee); 2] =
    [("mailing", Guarantee::AT_LEAST_ONCE), ("labelling", Guarantee::AT_LEAST_ONCE_IN_ORDER)];
const CONSUMERS: usize = 2;

pub(super) async fn start(world: Rc<World>) -> Result<Activity> {
    let mut scaling = Scaling::create_source(&world).await;
    for (name, guarantee) in GROUPS {
        let group = Rc::new(PopGroup::create(&world, name, guarantee).await);
        for _ in 0..CONSUMERS {
            tokio::task::spawn_local(consume(world.clone(), group.clone()));
        }
    }

    let sequence = if rand::random() { Sequence::Queue } else { Sequence::MessageGroup };
    Ok(Box::pin(async move {
        let producing = async {
            while world.ending.run_until_cancelled(traffic::think()).await.is_some() {
                traffic::send(world.east(), &world.ledger, sequence).await;
            }
        };
        let operations = async {
            while world.next_operation().await {
                scaling.change(&world).await;
            }
        };
        tokio::join!(producing, operations);
        Ok(())
    }))
}

async fn consume(world: Rc<World>, group: Rc<PopGroup>) {
    loop {
        group.consume(&world, world.east()).await;
    }
}
