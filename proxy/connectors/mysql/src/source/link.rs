//! Requests the binlog as a replica does, and receives its events.

use std::time::Duration;

use connector::Dialer;
use futures_util::{FutureExt, StreamExt};
use mysql_async::binlog::BinlogChecksumAlg;
use mysql_async::binlog::events::Event;
use mysql_async::{BinlogStream, BinlogStreamRequest, Sid};

use super::capture::Capture;
use super::facts::FIRST_OFFSET;
use super::position::{Boundary, FileOffset};
use crate::session::{Failure, limited};

/// The server sends a heartbeat after each second without events. MariaDB sends its own types of events only to a
/// replica with the capability 4.
const REPLICA_VARIABLES: &str = "SET @master_heartbeat_period = 1000000000, \
    @source_heartbeat_period = 1000000000, @mariadb_slave_capability = 4";
const SILENCE_MAX: Duration = Duration::from_secs(30);

pub(super) struct Link {
    stream: BinlogStream,
    dialer: Dialer,
}

impl Link {
    /// The protocol has no offsets above 4 GiB. For such an offset, the stream begins at the start of the file.
    pub(super) async fn open(capture: &Capture, at: &Boundary) -> Result<Self, Failure> {
        let mut session = capture.session().await?;
        session.run(REPLICA_VARIABLES).await?;
        // A server disconnects a replica when another one with the same id connects, also after a takeover.
        let request = BinlogStreamRequest::new(rand::random::<u32>() | 1 << 31);
        let request = match at {
            Boundary::File(FileOffset { server, gtids: Some(gtids), .. }) if server.is_empty() => {
                session
                    .run(&format!(
                        "SET @slave_connect_state = '{gtids}', @slave_gtid_strict_mode = 1"
                    ))
                    .await?;
                request.with_pos(FIRST_OFFSET)
            }
            Boundary::File(file) => {
                let offset = u32::try_from(file.offset).map_or(FIRST_OFFSET, u64::from);
                request.with_filename(file.name.as_bytes()).with_pos(offset)
            }
            Boundary::Gtids(set) => {
                let origins: Result<Vec<Sid<'_>>, _> = set.entries().map(|it| it.parse()).collect();
                request.with_gtid().with_gtid_set(origins.map_err(Failure::new)?)
            }
        };
        let dialer = session.dialer;
        let stream = Box::pin(session.conn.into_inner().get_binlog_stream(request));
        Ok(Self { stream: limited(&dialer, SILENCE_MAX, stream).await?, dialer })
    }

    /// This is safe to cancel.
    pub(super) async fn receive(&mut self) -> Result<Event, Failure> {
        let next = self.stream.next().map(Option::transpose);
        let event = limited(&self.dialer, SILENCE_MAX, next).await?;
        event.ok_or_else(|| Failure::new("the server has closed the connection"))
    }
}

/// The library does not verify checksums. Events within a compressed transaction have none, which the library
/// reports as zero.
pub(super) fn is_intact(event: &Event) -> bool {
    let actual = || event.calc_checksum(BinlogChecksumAlg::BINLOG_CHECKSUM_ALG_CRC32);
    event.checksum().map(u32::from_le_bytes).is_none_or(|stored| stored == 0 || stored == actual())
}
