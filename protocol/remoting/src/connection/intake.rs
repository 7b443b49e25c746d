//! The memory that a connection has reserved for its input.

use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;

use crate::budget::{self, Charge, Purpose, Reservation, Stalled, Upload};
use crate::peer::Input;

/// The enlarged buffers of a connection and its session.
const BUFFERS_BYTES: usize = 1 << 20;

pub(super) struct Intake {
    frame: Frame,
    /// Present while the connection may keep large buffers between its reads.
    buffers: Option<Reservation>,
    /// The requests that the session keeps until another server has answered them.
    forwarded: Charge,
}

/// The state of a large frame at the start of the input.
#[derive(Default)]
enum Frame {
    #[default]
    None,
    Waiting(BoxFuture<'static, Reservation>),
    Arriving(Upload),
    /// The session has the frame, and keeps a copy if it pauses.
    Taken {
        _reservation: Reservation,
    },
}

impl Intake {
    pub(super) fn new(input: Option<Input>) -> Self {
        let purpose = match input {
            Some(Input::Requests(purpose)) => purpose,
            _ => Purpose::ProxyRequests,
        };
        Self { frame: Frame::None, buffers: None, forwarded: purpose.charge() }
    }

    /// Reserves the memory for a frame, or begins to wait for it.
    pub(super) fn begin(&mut self, input: Input, bytes: usize) {
        let (purpose, bytes) = match input {
            Input::Requests(purpose) => (purpose, bytes),
            Input::LocalResponses | Input::Responses => {
                (Purpose::ProxyWork, budget::with_copy(bytes))
            }
        };
        let arriving = |reservation| Frame::Arriving(Upload::new(reservation));

        self.frame = if input == Input::Responses {
            let wait = || Frame::Waiting(Box::pin(purpose.reserve_response(bytes)));
            purpose.try_reserve_response(bytes).map_or_else(wait, arriving)
        } else {
            let wait = || Frame::Waiting(Box::pin(purpose.reserve(bytes)));
            purpose.try_reserve(bytes).map_or_else(wait, arriving)
        };
    }

    /// Resolves when the frame has got its memory, or has stalled.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        arrived: usize,
    ) -> Poll<Result<(), Stalled>> {
        match &mut self.frame {
            Frame::Waiting(waiting) => {
                self.frame = Frame::Arriving(Upload::new(ready!(waiting.as_mut().poll(cx))));
                Poll::Ready(Ok(()))
            }
            Frame::Arriving(upload) => upload.poll_stalled(cx, arrived).map(Err),
            Frame::None | Frame::Taken { .. } => Poll::Pending,
        }
    }

    /// Notes that the session has got the first frame of the input.
    #[inline]
    pub(super) fn taken(&mut self) {
        if self.is_incomplete() {
            let reservation = match std::mem::take(&mut self.frame) {
                Frame::Arriving(upload) => upload.finish(),
                _ => Reservation::default(),
            };
            self.frame = Frame::Taken { _reservation: reservation };
        }
    }

    /// Ends the reservation of a frame that was taken. Returns whether there was one.
    #[inline]
    pub(super) fn release(&mut self) -> bool {
        let is_taken = matches!(self.frame, Frame::Taken { .. });
        if is_taken {
            self.frame = Frame::None;
        }
        is_taken
    }

    /// Returns the memory of the frame, because the connection stops reading for an unknown time.
    pub(super) fn suspend(&mut self) {
        if !matches!(self.frame, Frame::None) {
            self.frame = Frame::Taken { _reservation: Reservation::default() };
        }
    }

    #[inline]
    pub(super) fn set_forwarded(&mut self, bytes: usize) {
        self.forwarded.set(bytes);
    }

    /// Whether the connection may read. One that has forwarded much waits for its own responses.
    #[inline]
    pub(super) fn may_read(&self) -> bool {
        match self.frame {
            Frame::Waiting(_) => false,
            Frame::Arriving(_) => true,
            Frame::None | Frame::Taken { .. } => !self.forwarded.must_pause(),
        }
    }

    #[inline]
    pub(super) fn is_incomplete(&self) -> bool {
        matches!(self.frame, Frame::Waiting(_) | Frame::Arriving(_))
    }

    #[inline]
    pub(super) fn is_arriving(&self) -> bool {
        matches!(self.frame, Frame::Arriving(_))
    }

    /// Whether the connection may have large buffers. It reserves them if there is room.
    pub(super) fn claim_buffers(&mut self) -> bool {
        if self.buffers.is_none() && Purpose::Buffers.has_room(BUFFERS_BYTES) {
            self.buffers = Purpose::Buffers.try_reserve(BUFFERS_BYTES);
        }
        self.has_buffers()
    }

    pub(super) fn has_buffers(&self) -> bool {
        self.buffers.is_some()
    }

    /// Returns whether the connection had large buffers.
    pub(super) fn release_buffers(&mut self) -> bool {
        self.buffers.take().is_some()
    }
}
