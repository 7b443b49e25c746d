//! Redrives and purges dead letters. A redriven event continues at the step or the target at which
//! it has failed.

use bytes::Bytes;
use flow::Input;
use flow::api::Failure;
use remoting::clock;

use super::{Role, Steps, restore};
use crate::{draft, input};

/// The beginning of the reason of a dead letter that cannot continue with the current steps.
const STEPS_CHANGED: &str = "not redriven, because steps were inserted or moved before the step \
                             that failed; restore their order, and redrive again. The failure \
                             was: ";

/// The same for a dead letter whose target has been renamed or removed.
const TARGET_REMOVED: &str = "not redriven, because the flow no longer has this target; redrive \
                              to another target. The failure was: ";

/// The same for a dead letter that no step can process, whatever the flow is.
const NOT_AN_INPUT: &str = "not redriven, because this dead letter is incomplete, partly counted or the result of a \
                            step; reset the flow to process its source again. The failure was: ";

/// The failure with a beginning that explains why it is not redriven, in the place of an earlier one.
fn explained(failure: Failure, beginning: &str) -> Failure {
    let mut known = [STEPS_CHANGED, TARGET_REMOVED, NOT_AN_INPUT].into_iter();
    let reason =
        known.find_map(|known| failure.reason.strip_prefix(known)).unwrap_or(&failure.reason);
    Failure { reason: format!("{beginning}{reason}"), ..failure }
}

impl Steps {
    /// Redrives or purges a dead letter if it is pending and selected.
    pub(super) async fn settle(&mut self, bytes: &Bytes) -> worker::Result<()> {
        let offset = input::record(bytes).queue_offset;
        match &mut self.role {
            _ if self.cursor.work.settled.contains(offset) => {}
            Role::Redrive { selected, kept, .. } if !selected.contains(offset) => {
                kept.get_or_insert(offset);
                return Ok(());
            }
            Role::Redrive { purges: true, .. } => {}
            _ => self.redrive(bytes).await?,
        }
        self.cursor.work.settled.insert(offset..offset + 1);
        Ok(())
    }

    /// Gives a dead letter to the step or the target that has failed.
    async fn redrive(&mut self, bytes: &Bytes) -> worker::Result<()> {
        let record = input::record(bytes);
        let instance = self.instance.clone();
        let mut event = draft::event_or_raw(record.topic, &draft::entry_of(&record, bytes));
        let plan = &instance.flow.plan;
        let failure = draft::failure_of(record.properties).unwrap_or_default();
        let origin = instance.origin(failure.position.as_deref());

        // The result of an `encode` step has an id of this registry, whatever the source is.
        let is_encoded = failure.target.is_some() && plan.encodings().next().is_some();
        let topic = instance.source.schema_topic(failure.position.as_deref());
        if topic.is_some() || is_encoded {
            self.services.schemas.attach(&topic.unwrap_or_default(), &mut event).await;
        }

        if let Some(failed) = failure.target.as_ref().filter(|_| !failure.truncated) {
            let chosen = instance.settlement.get().and_then(|request| request.to_target.as_ref());
            let is_named = |target: &flow::Target| target.target.name == *chosen.unwrap_or(failed);
            if let Some(index) = plan.targets().iter().position(is_named) {
                return self.emitter.target(index, &event, origin).await;
            }
            instance.removed_targets.lock().insert(failed.clone());
            return self.emitter.dead_letter(&event, explained(failure, TARGET_REMOVED), origin);
        }

        let is_result = [flow_state::TIMER_TYPE, flow_state::FAILED_WINDOW_TYPE]
            .contains(&event.kind.as_str())
            && matches!(failure.kind.as_str(), "state" | "window");
        // Only its task can tell whether an event is late for a table, and the table only gets
        // newer.
        let is_final = failure.partly_counted || failure.kind == "join" && failure.cause == "late";
        if failure.truncated || is_final || is_result {
            // The reason of a late event already says why it stays a dead letter.
            let failure =
                if failure.cause == "late" { failure } else { explained(failure, NOT_AN_INPUT) };
            return self.emitter.dead_letter(&event, failure, origin);
        }

        if let Some(topic) = failure.topic {
            return self.emitter.topic(topic, &event);
        }

        if let Some(Ok(outside)) = instance.outside.clone().filter(|_| failure.kind == "source") {
            let rejected = event.clone();
            let decoding = self
                .services
                .runtime
                .spawn(async move { outside.source.decode_again(rejected).await });
            match decoding.await.map_err(|stopped| stopped.to_string())? {
                Ok(decoded) => event = decoded,
                Err(error) if error.is_retryable => return Err(error.message.into()),
                Err(error) => {
                    let failure = Failure { reason: error.message, ..failure };
                    return self.emitter.dead_letter(&event, failure, origin);
                }
            }
        }

        let outline = failure.outline.as_deref().unwrap_or_default();
        let Some(first_step) = plan.outline().resume(outline, failure.resume) else {
            return self.emitter.dead_letter(&event, explained(failure, STEPS_CHANGED), origin);
        };

        let number = plan.stage_of(first_step);
        if number != self.number {
            self.stage = restore(&instance, number, &[])?;
            self.number = number;
        }

        let (queue, offset) = origin.unwrap_or((u32::MAX, record.queue_offset));
        let stored_ms = clock::now_ms();
        let watermark_ms = instance.watermarks.get().and_then(|of_steps| of_steps.get(number));
        let late_before_ms = watermark_ms.copied().unwrap_or(i64::MIN);
        instance.source.mark_topic(&mut event, failure.position.as_deref());
        let input = Input::Event { event, stored_ms, first_step, late_before_ms, queue, offset };
        self.stage.process(input, &self.services, &mut self.outputs).await;
        self.emitter.emit(number, &mut self.outputs, origin).await
    }
}
