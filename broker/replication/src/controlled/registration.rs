//! Registers a broker with the controllers, under a new id if its own is unknown or belongs to another process.

use protocol::header::controller::{CHECK_CODE, RegisterBrokerToController};
use protocol::reply::ReplyCode;
use remoting::clock;
use tracing::{error, warn};

use super::Task;
use super::links::{AGREEMENT, BEAT, refused_with};

impl Task {
    /// Tells the controllers that this broker has started. If it was the master, they hold an election.
    pub(super) async fn register(&mut self) {
        loop {
            let settings = &self.links.settings;
            let request = RegisterBrokerToController {
                cluster_name: Some(settings.cluster.clone()),
                broker_name: Some(settings.group.clone()),
                broker_id: Some(self.id),
                broker_address: Some(settings.address.clone()),
                invoke_time: clock::now_ms(),
            };
            let error = match self.links.ask(&request, Vec::new(), AGREEMENT).await {
                Ok((_, reply)) => return self.adopt_check_code(reply.fields.get(CHECK_CODE)),
                Err(error) => error,
            };
            // The open store proves that the other process does not use this very directory.
            if refused_with(&error, ReplyCode::ControllerBrokerIdInvalid)
                && self.replica.status().is_idle
            {
                error!(id = self.id, %error, "this store is a copy of another broker's store, or its id is outdated; joining the group as a new replica");
                self.take_new_id().await;
                continue;
            }
            warn!(%error, "cannot register with the controllers");
            if self.links.have_forgotten(self.id).await {
                warn!(
                    id = self.id,
                    "the controllers have no record of this broker; registering as a new broker"
                );
                self.take_new_id().await;
            }
            tokio::time::sleep(BEAT).await;
        }
    }

    /// Saves the controllers' code if the store has an id without one, as that of a stock broker does.
    fn adopt_check_code(&mut self, code: Option<&str>) {
        if let Some(code) = code.filter(|_| self.links.check_code.is_none())
            && let Err(error) = self.links.keep_check_code(self.id, code)
        {
            warn!(%error, "cannot save the check code of the broker id");
        }
    }

    /// Gives up the role after the controllers have found that this id is not this broker's.
    pub(super) async fn step_down(&mut self) {
        self.ordered = None;
        if let Err(error) = self.replica.seal(self.epoch).await {
            warn!(%error, "cannot step down from the current replication role");
        }
        self.replica.set_verified(false);
    }

    async fn take_new_id(&mut self) {
        if self.ordered.is_some() {
            self.step_down().await;
        }
        // Other controllers may have counted the epochs so far.
        (self.epoch, self.in_sync_epoch, self.no_master) = (0, 0, None);
        self.replica.forget_epoch();
        self.replica.set_verified(false);
        if let Err(error) = self.links.forget_identity() {
            warn!(%error, "cannot remove the outdated broker id");
            tokio::time::sleep(BEAT).await;
        }
        self.id = self.links.identify().await;
        self.replica.set_id(self.id);
    }
}
