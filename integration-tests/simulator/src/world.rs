//! What all scenarios share: the cluster, the ledger, and the pace of traffic and operations.

use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::LocalBoxFuture;
use protocol::header::topic::CreateTopic;
use remoting::process::Shutdown;

use crate::cluster::{Cluster, FIRST_GROUP, Site};
use crate::ledger::{Guarantee, Ledger, Order};
use crate::operator::until_ok;
use crate::traffic::{self, Sequence};

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) cluster: Cluster,
    pub(crate) ledger: Ledger,
    /// Cancelled after the last fault. Producers then stop, and the operator begins nothing new.
    pub(crate) ending: Shutdown,
}

/// The traffic and the operations of a scenario. It ends some time after [`World::ending`].
pub(crate) type Activity = LocalBoxFuture<'static, Result<()>>;

impl World {
    pub(crate) fn east(&self) -> &Site {
        &self.cluster.sites[0]
    }

    /// Waits for the time of the next operation. Returns false if the run is ending.
    pub(crate) async fn next_operation(&self) -> bool {
        let pause = tokio::time::sleep(Duration::from_secs(rand::random_range(1..90)));
        self.ending.run_until_cancelled(pause).await.is_some()
    }

    /// Runs `operations` beside the producer of the first site.
    pub(crate) async fn with_traffic(&self, operations: impl Future<Output = ()>) -> Result<()> {
        let producing = async {
            while self.ending.run_until_cancelled(traffic::think()).await.is_some() {
                traffic::send(self.east(), &self.ledger, Sequence::Queue).await;
            }
        };
        tokio::join!(producing, operations);
        Ok(())
    }

    /// Checks the orders that arrive in a topic.
    pub(crate) fn expect_in_topic(
        self: &Rc<Self>,
        site: &Site,
        topic: &'static str,
        guarantee: Guarantee,
    ) {
        let world = self.clone();
        self.ledger.expect(topic, guarantee);
        traffic::follow(site, topic, move |order: Order| world.ledger.arrive(topic, order.number));
    }
}

/// Creates a topic with one queue, which shows the order of all its messages.
pub(crate) async fn create_output(site: &Site, topic: &str) {
    let request = CreateTopic::plain(topic, 1);
    until_ok(topic, async || Ok(site.backend.ask(FIRST_GROUP, &request, Vec::new()).await?)).await;
}
