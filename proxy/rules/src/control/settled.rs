//! The dead letters of a bus that a selection has redriven or purged. Their broker records their offsets.

use api::{Error, Result};
use backend::{Backend, Failed};
use protocol::header::dead_letter::{GetSettled, MarkSettled};
use protocol::offsets::Offsets;
use protocol::reply::ReplyCode;
use worker::Queue;

pub(crate) async fn read(backend: &Backend, queue: &Queue) -> Result<Offsets, Failed> {
    let request = GetSettled { topic: queue.topic.clone(), queue_id: queue.id };
    match backend.ask(&queue.broker, &request, Vec::new()).await {
        Err(failed) if failed.has_code(ReplyCode::RequestCodeNotSupported) => {
            Ok(Offsets::default())
        }
        reply => {
            serde_json::from_slice(&reply?.1.body).map_err(|it| Failed::Unreadable(it.to_string()))
        }
    }
}

pub(super) async fn add(
    backend: &Backend,
    queue: &Queue,
    offsets: &Offsets,
    dry_run: bool,
) -> Result<()> {
    let request = MarkSettled { topic: queue.topic.clone(), queue_id: queue.id, dry_run };
    let body = serde_json::to_vec(offsets).expect("numbers can be serialized");
    match backend.ask(&queue.broker, &request, body).await {
        Ok(_) => Ok(()),
        Err(failed) if failed.has_code(ReplyCode::RequestCodeNotSupported) => {
            Err(Error::unsupported(format!(
                "a selection of dead letters needs a FerroMQ broker, which {} is not; select all dead letters",
                queue.broker
            )))
        }
        Err(failed) if failed.has_code(ReplyCode::IllegalOperation) => {
            Err(Error::conflict(failed.to_string()))
        }
        Err(failed) => Err(failed.into()),
    }
}
