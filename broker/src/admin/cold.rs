//! The thresholds of groups for cold reads, and what they have read. Kept in memory only, as by RocketMQ.

use std::time::Duration;

use broker_core::answer::{Context, Outcome, body, done};
use broker_state::error::invalid;
use protocol::body::{AccAndTimeStamp, ColdDataFlowCtrInfo};
use protocol::reply::Refusal;
use protocol::{java_properties, name};
use tracing::{info, warn};

/// Groups with a threshold of their own.
const THRESHOLDS_MAX: usize = 10_000;

/// Code 2001: all thresholds, or none.
pub fn set_thresholds(context: &Context<'_>) -> Outcome {
    let mut given = Vec::new();
    for (group, text) in java_properties::read(text(context)?) {
        name::check_group(&group).map_err(invalid)?;
        let wrong = |_| {
            invalid(format_args!(
                "the cold read threshold of group {group} must be a whole number of bytes per five seconds"
            ))
        };
        let threshold: i64 = text.trim().parse().map_err(wrong)?;
        given.push((group, threshold));
    }
    let broker = context.broker;
    let mut meters = broker.cold_reads.lock();
    let own = meters.own_thresholds();
    let new = given.iter().filter(|(group, _)| !own.contains_key(group)).count();
    if own.len() + new > THRESHOLDS_MAX {
        return Err(invalid(format_args!(
            "at most {THRESHOLDS_MAX} groups can have their own cold read threshold; remove some, or set cgColdReadThreshold"
        )));
    }
    given.iter().for_each(|(group, threshold)| meters.set_threshold(group, Some(*threshold)));
    drop(meters);
    info!(thresholds = ?given, "cold read thresholds changed");
    if !broker.config.load().cold_limits.enabled {
        warn!("cold read thresholds have no effect unless coldDataFlowControlEnable=true");
    }
    Ok(done())
}

/// Code 2002.
pub fn remove_threshold(context: &Context<'_>) -> Outcome {
    context.broker.cold_reads.lock().set_threshold(text(context)?, None);
    Ok(done())
}

/// Code 2003.
pub fn info(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let thresholds = broker.config.load().cold_limits.thresholds;
    let time_ms = |running: Duration| broker.started_ms + running.as_millis() as i64;
    let mut info = ColdDataFlowCtrInfo {
        cg_cold_read_threshold: thresholds.group,
        global_cold_read_threshold: thresholds.global,
        ..ColdDataFlowCtrInfo::default()
    };
    let mut meters = broker.cold_reads.lock();
    info.config_table = meters.own_thresholds().clone();
    for (group, meter) in meters.groups(broker.running()) {
        let read = AccAndTimeStamp {
            cold_acc: meter.bytes.cast_signed(),
            create_time_mills: time_ms(meter.first_read),
            last_cold_read_time_mills: time_ms(meter.last_read),
        };
        info.global_acc += read.cold_acc;
        info.runtime_table.insert(group.clone(), read);
    }
    drop(meters);
    body(&info)
}

fn text<'c>(context: &'c Context<'_>) -> Result<&'c str, Refusal> {
    std::str::from_utf8(&context.request.body)
        .map_err(|error| invalid(format_args!("the request body is not valid UTF-8: {error}")))
}
