//! Completes what earlier releases have left on the brokers.

use backend::Failed;
use worker::topics;

use crate::finished::{FAILURE_PAUSE, work_topics};
use crate::shared::Instance;

/// Makes the brokers keep the waiting work of a paused flow, which an earlier release may have left
/// without marks.
pub(crate) async fn mark_waiting_work(instance: &Instance) {
    let brokers = &instance.shared.brokers;
    let attempt = async || -> Result<(), Failed> {
        for broker in &brokers.survey().await?.capable {
            for topic in work_topics(instance) {
                if topics::config(&brokers.backend, broker, &topic).await?.is_some() {
                    brokers.keep_work(broker, &topic).await?;
                }
            }
        }
        Ok(())
    };

    while Box::pin(attempt()).await.is_err() {
        tokio::time::sleep(FAILURE_PAUSE).await;
    }
}
