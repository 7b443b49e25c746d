//! Serves the log to `ferromq backup`. A session fixes the end of the log, and protects its files from retention.

use std::ops::Range;
use std::sync::atomic::Ordering;

use broker_core::access::permit::takes_super;
use broker_core::answer::{Context, Outcome};
use broker_core::broker::Broker;
use broker_core::consume::offsets::write_pending;
use broker_state::backup_sessions::Session;
use broker_state::error::{failed, invalid, unreadable};
use broker_state::pops::{Kind, journal};
use machine::STEP_BYTES;
use protocol::body::backup::{
    BackupBegin, BackupEnd, BackupPart, BackupRead, BackupSession, READ_BYTES_MAX,
};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::json::{self, Dialect};
use protocol::level::Feature;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use tracing::{info, warn};

const NEEDS_SUPER: &str =
    "only a super user may take a backup, because it contains every topic and every user";
const NEEDS_NEWER: &str = "this broker has messages in kept files, which this release of `ferromq backup` would leave out; \
    take the backup with the release that the broker runs";

/// Code 300130.
pub(crate) fn begin(context: &Context<'_>) -> Outcome {
    takes_super(context, NEEDS_SUPER)?;
    let broker = context.broker;
    let BackupBegin { users_key, kept, level: supported } = context.body()?;
    check_master(broker)?;
    write_progress(broker);
    let view = broker.store.backup_view().map_err(unreadable)?;
    let level = broker.store.level();
    level.admit(supported).map_err(invalid)?;
    let has_kept = view.kept.archive.objects().next().is_some();
    if has_kept && !kept {
        return Err(invalid(NEEDS_NEWER));
    }

    let config = broker.config.load();
    let start = view.files.first().map_or(0, |file| file.base);
    let key = broker.state.users.key_for_backup();
    let key = key.as_ref();
    let mut reply = BackupSession {
        session: 0,
        cluster: config.cluster.clone(),
        broker: config.name.clone(),
        files: view.files.iter().map(|file| (file.base, file.bytes)).collect(),
        end: view.end,
        time_ms: clock::now_ms().max(view.last_ms),
        // When a file is deleted, the later files have the whole state. An earlier process may have deleted the last one.
        complete_ms: if start == 0 { 0 } else { view.trimmed_ms.max(broker.started_ms) },
        has_kept,
        level,
        users_key_id: key.map(|key| key.id.to_string()).unwrap_or_default(),
        users_key_file: key
            .and_then(|key| std::path::absolute(&key.file).ok())
            .map(|file| file.display().to_string())
            .unwrap_or_default(),
        sealed_users_key: key.and_then(|key| key.sealed.clone()).unwrap_or_default(),
    };
    // At level 1, a command that cannot use the sealed key may take the backup.
    let users_key = users_key && !level.allows(Feature::SealedDefinitions);
    let session = Session {
        hold: view.hold,
        end: view.end,
        offsets: view.offsets,
        archive: view.archive.encode(),
        objects: view.archive.objects().map(|object| (object.name, object.bytes)).collect(),
        kept: view.kept,
        users_key: users_key.then(|| broker.state.users.key_in_use()).flatten().unwrap_or_default(),
    };
    reply.session = broker.backups.add(session, clock::now_ns(), clock::instant())?;
    info!(client = %context.peer.remote, start, end = view.end, "a backup has begun");
    Ok(Command::reply(&Empty {}).with_body(json::write(&reply, Dialect::Standard)))
}

/// Moves the offsets and acknowledgements that wait in memory into the log. A full disk must not prevent a backup.
fn write_progress(broker: &Broker) {
    let pops = broker.state.pops.journal.flush(&broker.store, clock::now_ms());
    let offsets = pops.map_err(failed).and_then(|()| write_pending(broker));
    if let Err(error) = offsets.and_then(|()| write_popped(broker)) {
        warn!(%error, "the backup lacks the latest progress of consumers, so they would receive some messages again");
    }
}

/// Writes the offsets of the groups that pop, because the restore of a topic does not read the pop journal.
fn write_popped(broker: &Broker) -> Result<(), Refusal> {
    let store = &broker.store;
    let end = store.find_queue(journal::TOPIC, 0).map_or(0, |queue| store.next_offset(queue));
    if broker.backed_up_pops.load(Ordering::Relaxed) == end {
        return Ok(());
    }

    let mut queues = Vec::new();
    for subscription in broker.state.pops.all() {
        let own = subscription.pop_queues().into_iter().filter(|it| it.kind == Kind::Topic);
        queues.extend(own.map(|it| (subscription.group.clone(), it.queue)));
    }
    crate::readers::record_popped(broker, &queues)?;
    broker.backed_up_pops.store(end, Ordering::Relaxed);
    Ok(())
}

/// Code 300131.
pub(crate) fn read(context: &Context<'_>) -> Outcome {
    takes_super(context, NEEDS_SUPER)?;
    // The reader for RocketMQ's JSON does not support enum variants with a value.
    let BackupRead { session, part, position, bytes, keep_from } =
        serde_json::from_slice(&context.request.body)
            .map_err(|error| invalid(format!("the body is malformed: {error}")))?;
    if bytes > READ_BYTES_MAX {
        return Err(invalid(format!("bytes must be at most {READ_BYTES_MAX}, not {bytes}")));
    }
    let broker = context.broker;
    let session = broker.backups.get(session, clock::instant())?;
    session.hold.move_to(keep_from.max(session.hold.position()));
    let range = |end: u64| position.min(end)..position.saturating_add(bytes).min(end);
    let slice = |all: &[u8]| {
        let range = range(all.len() as u64);
        all[range.start as usize..range.end as usize].to_vec()
    };
    let body: Vec<u8> = match part {
        BackupPart::Log => read_log(broker, range(session.end))?,
        BackupPart::Offsets => slice(&session.offsets),
        BackupPart::Archive => slice(&session.archive),
        BackupPart::Kept => slice(&session.kept.archive.encode()),
        BackupPart::KeptFile(name) => {
            let file = session.kept.archive.objects().find(|file| file.name == name);
            let file = file.ok_or_else(|| invalid("the backup session has no such kept file"))?;
            let read = broker.store.read_kept(&name, range(file.bytes));
            read.map_err(|error| failed(format!("cannot read the kept file {name}: {error}")))?
                .into()
        }
        BackupPart::UsersKey => slice(&session.users_key),
        BackupPart::ArchivedObject(name) => {
            let size = session.objects.get(&name);
            let size = size.ok_or_else(|| invalid("the backup session has no such object"))?;
            let read = broker.store.read_archived(&name, range(*size));
            read.map_err(|error| failed(format!("cannot read {name} in tiered storage: {error}")))?
                .into()
        }
    };
    // Check after the read, because a former master truncates its log.
    check_master(broker)?;
    Ok(Command::reply(&Empty {}).with_body(body))
}

/// Reads in steps, between which workers can take the core. The result ends early at the end of a log file.
fn read_log(broker: &Broker, range: Range<u64>) -> Result<Vec<u8>, Refusal> {
    let mut bytes = Vec::with_capacity((range.end - range.start) as usize);
    for position in range.clone().step_by(STEP_BYTES) {
        // One more byte shows whether the file continues after this step.
        let wanted = (STEP_BYTES + 1).min((range.end - position) as usize);
        let step = broker.store.log_bytes(position, wanted).map_err(unreadable)?;
        bytes.extend_from_slice(&step[..step.len().min(STEP_BYTES)]);
        if step.len() <= STEP_BYTES {
            break;
        }
        machine::give_way();
    }
    Ok(bytes)
}

/// Code 300132.
pub(crate) fn end(context: &Context<'_>) -> Outcome {
    takes_super(context, NEEDS_SUPER)?;
    let BackupEnd { session } = context.body()?;
    context.broker.backups.remove(session);
    Ok(Command::reply(&Empty {}))
}

fn check_master(broker: &Broker) -> Result<(), Refusal> {
    if broker.follows || broker.shutdown.is_cancelled() {
        let remark = "this broker is not the master of its group";
        return Err(Refusal::new(ReplyCode::ServiceNotAvailable, remark));
    }
    Ok(())
}
