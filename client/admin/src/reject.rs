//! Makes a message that blocks its group a dead letter.

use protocol::header::dead_letter::RejectMessage;
use protocol::name;
use protocol::reply::ReplyCode;

use crate::error::{Error, ErrorKind};
use crate::handle::Admin;
use crate::locate::Located;

impl Admin {
    /// Moves a popped, unacknowledged message to the dead letters of a group. A dry run only checks that it could.
    pub async fn reject(&self, group: &str, located: &Located, dry_run: bool) -> Result<(), Error> {
        name::check_group(group).map_err(|error| Error::Invalid(error.to_string()))?;
        self.group(group).await?;

        let mut outcome = self.reject_copy(group, located, dry_run).await;
        // A redriven or resent message is in flight as a copy in the retry topic.
        if let Err(Error::Invalid(_)) = outcome {
            match Box::pin(self.locate_message(&name::retry_topic(group), &located.message.id()))
                .await
            {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                copy => outcome = self.reject_copy(group, &copy?, dry_run).await,
            }
        }
        outcome
    }

    async fn reject_copy(
        &self,
        group: &str,
        located: &Located,
        dry_run: bool,
    ) -> Result<(), Error> {
        let Located { broker, message } = located;
        let request = RejectMessage {
            consumer_group: group.to_owned(),
            topic: message.topic.clone(),
            queue_id: message.queue_id,
            offset: message.queue_offset,
            dry_run,
        };
        let answer = self.cluster.ask(&broker.address, &request).await;
        answer.map(drop).map_err(|error| match error {
            Error::Refused { code, remark, .. }
                if code == ReplyCode::InvalidParameter.to_wire() =>
            {
                Error::Invalid(remark)
            }
            error => error.with_upgrade_advice("reject a message"),
        })
    }
}
