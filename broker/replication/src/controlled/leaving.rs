//! Graceful shutdown in controller mode: another broker becomes master first, and the group stops waiting for this one.

use std::time::Duration;

use protocol::body::HARuntimeInfo;
use protocol::json;
use protocol::request::RequestCode;
use remoting::clock;
use remoting::pool::{Failed, Pool};
use tracing::info;

use super::links::{AGREEMENT, ANSWER, BEAT};
use super::{Answer, Task};
use crate::replica::Role;

/// How long a broker waits for its group. Controllers that do not answer and members that cannot lead do not keep it.
pub(super) const LEAVE_MAX: Duration = Duration::from_secs(8);
/// How long it waits before that for the controllers to elect their leader. An election usually takes three seconds,
/// and controllers without a majority never finish it.
pub(super) const ELECTION_MAX: Duration = Duration::from_secs(6);
/// How often it announces its shutdown. The leading controller may stop or be slow at the same moment.
const ATTEMPTS: usize = 3;
/// How often it looks whether another one leads.
const POLL_PERIOD: Duration = Duration::from_millis(20);

impl Task {
    /// Returns when the group can do without this broker: when another master serves, and no master waits for it; at once
    /// where nobody else can lead or no controller answers. Says whether it was the master.
    pub(super) async fn leave(&mut self) -> bool {
        self.await_leading_controller().await;
        if self.links.leader().await.is_none() {
            return false;
        }
        let led = self.replica.leader().is_some();
        if let Some(leader) = self.replica.leader() {
            if !leader.has_successor() {
                info!(
                    "shutting down without a handover, because no other broker can become the master"
                );
                return false;
            }
            leader.hand_over(LEAVE_MAX).await;
        }
        self.links.leaves = true;
        let begun = clock::instant();
        let mut attempts = 1;
        while let Err(error) = self.announce_shutdown().await {
            info!(%error, attempts, "cannot notify the controllers of this shutdown");
            if attempts == ATTEMPTS || !self.await_leading_controller().await {
                return false;
            }
            attempts += 1;
        }

        let mut beaten = clock::instant();
        while self.ordered.as_ref().is_some_and(|ordered| !ordered.leads) {
            self.check_order().await;
            let role = self.replica.roles().borrow().clone();
            if let Role::Follower { master, .. } = role
                && serves(&self.links.pool, &master).await
            {
                info!(master, waited = ?begun.elapsed(), "another broker is serving as the master; continuing the shutdown");
                return led;
            }
            tokio::time::sleep(POLL_PERIOD).await;
            if beaten.elapsed() >= BEAT {
                beaten = clock::instant();
                self.beat(beaten).await;
            }
        }
        info!("no other broker has become the master");
        false
    }

    /// Makes the controllers take this broker out of the in-sync set, and learns who the master is then.
    async fn announce_shutdown(&mut self) -> Result<(), Failed> {
        self.links.elect(self.id, AGREEMENT).await?;
        let unknown = || Failed::Unreadable("the controllers have not named a master".to_owned());
        let group = self.links.group().await.ok_or_else(unknown)?;
        self.follow_group(group).await;
        Ok(())
    }

    /// Waits while the controllers elect their leader, and returns whether one has answered.
    ///
    /// Only the leader can take a broker out of the in-sync set, or elect its successor. A broker that left during an
    /// election would stop its group's writes, and a rolling upgrade restarts controllers and brokers at the same time.
    async fn await_leading_controller(&mut self) -> bool {
        let begun = clock::instant();
        while begun.elapsed() < ELECTION_MAX {
            let now = clock::instant();
            match self.send_heartbeat().await {
                Answer::Leader { address, known } => {
                    self.follow_leader(address, known, now).await;
                    return true;
                }
                Answer::NoLeader => tokio::time::sleep(POLL_PERIOD).await,
                Answer::Unreachable => return false,
            }
        }
        false
    }
}

/// Whether it is the master and answers clients, which it does once its in-sync set has all that it began with.
async fn serves(pool: &Pool, master: &str) -> bool {
    let asked = RequestCode::GetBrokerHaStatus;
    let Ok(reply) = pool.ask_plain(master, asked, Vec::new(), ANSWER).await else { return false };
    json::read::<HARuntimeInfo>(&reply.body).is_ok_and(|info| info.master)
}
