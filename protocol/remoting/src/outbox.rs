//! The buffer of outgoing frames. Headers share one buffer; large bodies are not copied.

use std::future::Future;
use std::io::IoSlice;
use std::pin::Pin;

use bytes::Bytes;
use protocol::fields::Header;
use protocol::frame::{self, Command, Encoding, FieldWriter, Head};
use protocol::reply::{Refusal, ReplyCode};

use crate::latency::{Answer, Fate, Tally};

/// A body up to this size is copied into the buffer after its header. A larger body is written without a copy.
const COPY_BYTES_MAX: usize = 2048;
/// The copy limit for the body of a `Command`. It is higher because avoiding the copy costs an allocation.
const COMMAND_COPY_BYTES_MAX: usize = 64 * 1024;

/// Encoded frames.
#[derive(Debug, Default)]
pub struct Chunk {
    text: Vec<u8>,
    /// The uncopied bodies, each with its insertion offset in `text`.
    bodies: Vec<(usize, Bytes)>,
    body_bytes: usize,
    /// The counts of these responses, kept until their latencies are recorded.
    pub(crate) answered: Tally,
}

/// A deferred response.
pub type Later = Pin<Box<dyn Future<Output = Chunk> + Send>>;

/// A deferred response, with the size of its request.
pub(crate) type Held = (RequestBytes, Later);

/// The size of one request, or the sum of several.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RequestBytes {
    pub(crate) frame: usize,
    /// The part that stays in memory until another server has answered.
    pub(crate) forwarded: usize,
}

/// A future that must complete before the connection is read again.
pub(crate) type Pause = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The immediate and deferred responses that a session passes to its connection.
#[derive(Default)]
pub struct Outbox {
    pub now: Chunk,
    /// Whether no other connection of this process was read between the last two reads of this one.
    pub alone: bool,
    pub(crate) later: Vec<Held>,
    /// The size of the current request. A deferred response may keep that much memory until it completes.
    pub(crate) serving_bytes: usize,
    pub(crate) pause: Option<Pause>,
}

impl std::fmt::Debug for Outbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Outbox").field("now", &self.now).field("later", &self.later.len()).finish()
    }
}

/// The properties of a request that are needed to encode and count its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplyTo {
    pub opaque: i32,
    pub encoding: Encoding,
    /// Whether the request is one-way. Its response is then counted but not sent.
    pub oneway: bool,
    /// The request code.
    pub code: i32,
    /// Whether the request is a long poll, whose latency does not reflect the speed of the server.
    pub polls: bool,
}

impl ReplyTo {
    pub fn new(request: &Command<'_>) -> Self {
        let Command { opaque, encoding, code, .. } = *request;
        Self { opaque, encoding, oneway: request.is_oneway(), code, polls: false }
    }

    /// Marks the request as a long poll that waits for messages.
    pub fn polling(self) -> Self {
        Self { polls: true, ..self }
    }
}

impl Outbox {
    /// Defers a response until `answer` completes. The connection handles other requests in the meantime.
    pub fn later(&mut self, answer: impl Future<Output = Chunk> + Send + 'static) {
        self.forward(0, answer);
    }

    /// Like [`Self::later`], for a request of which `bytes` stay in memory until `answer` completes. They count
    /// towards the memory budget.
    pub fn forward(&mut self, bytes: usize, answer: impl Future<Output = Chunk> + Send + 'static) {
        let request = RequestBytes { frame: self.serving_bytes, forwarded: bytes };
        self.later.push((request, Box::pin(answer)));
    }

    /// Stops reading from this connection until `until` completes. The session's `flush` is then called again.
    pub fn pause(&mut self, until: impl Future<Output = ()> + Send + 'static) {
        self.pause = Some(Box::pin(until));
    }

    pub fn is_paused(&self) -> bool {
        self.pause.is_some()
    }
}

impl Chunk {
    /// Appends a response. `fields` writes the header fields, and the parts in `body` are concatenated.
    pub fn frame(
        &mut self,
        to: ReplyTo,
        head: &Head<'_>,
        fields: impl FnOnce(&mut FieldWriter<'_>),
        body: &[Bytes],
    ) {
        self.count(to, head.code);
        if to.oneway {
            return;
        }
        frame::encode(&mut self.text, head, fields, body.iter().map(Bytes::len).sum());
        for part in body {
            self.body(part);
        }
    }

    /// Counts a one-way request with the result `code`, without writing a response.
    pub fn unanswered(&mut self, to: ReplyTo, code: ReplyCode) {
        self.count(to, code.to_wire());
    }

    fn count(&mut self, to: ReplyTo, reply: i32) {
        let fate = if to.oneway { Fate::Oneway } else { Fate::Written };
        self.answered.add(Answer { request: to.code, reply, polled: to.polls, fate });
    }

    fn body(&mut self, part: &Bytes) {
        if part.len() <= COPY_BYTES_MAX {
            self.text.extend_from_slice(part);
        } else {
            self.bodies.push((self.text.len(), part.clone()));
            self.body_bytes += part.len();
        }
    }

    /// Appends a whole command.
    pub fn command(&mut self, command: Command<'_>) {
        if command.body.len() <= COMMAND_COPY_BYTES_MAX {
            return command.encode(&mut self.text);
        }
        command.encode_without_body(&mut self.text);
        self.body(&command.body.into_owned().into());
    }

    /// Appends a successful reply.
    pub fn reply<'h>(&mut self, to: ReplyTo, header: &impl Header<'h>, body: &[Bytes]) {
        self.reply_with_code(to, ReplyCode::Success, header, body);
    }

    /// Appends a reply that is neither plain success nor a refusal.
    pub fn reply_with_code<'h>(
        &mut self,
        to: ReplyTo,
        code: ReplyCode,
        header: &impl Header<'h>,
        body: &[Bytes],
    ) {
        let head = Head::reply(code, to.opaque, to.encoding);
        self.frame(to, &head, |sink| header.write(sink), body);
    }

    /// Appends a refusal.
    pub fn refuse(&mut self, to: ReplyTo, refusal: &Refusal) {
        let mut head = Head::reply(refusal.code, to.opaque, to.encoding);
        head.remark = Some(shown(&refusal.remark));
        self.frame(to, &head, |_| {}, &[]);
    }

    /// Appends a reply that was built as a `Command`.
    pub fn answer(&mut self, to: ReplyTo, reply: Command<'_>) {
        self.count(to, reply.code);
        if !to.oneway {
            self.command(reply.answering(to.opaque, to.encoding));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    /// Appends the frames and the response counts of `other`.
    pub fn append(&mut self, mut other: Self) {
        self.answered.append(std::mem::take(&mut other.answered));
        if self.is_empty() {
            other.answered = std::mem::take(&mut self.answered);
            *self = other;
            return;
        }
        let before = self.text.len();
        self.text.extend_from_slice(&other.text);
        self.bodies.extend(other.bodies.into_iter().map(|(at, body)| (before + at, body)));
        self.body_bytes += other.body_bytes;
    }

    /// Converts the frames to one contiguous buffer.
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        if self.bodies.is_empty() {
            return self.text;
        }
        let mut bytes = Vec::with_capacity(self.len());
        let mut text_at = 0;
        for (at, body) in &self.bodies {
            bytes.extend_from_slice(&self.text[text_at..*at]);
            bytes.extend_from_slice(body);
            text_at = *at;
        }
        bytes.extend_from_slice(&self.text[text_at..]);
        bytes
    }

    pub fn len(&self) -> usize {
        self.text.len() + self.body_bytes
    }

    /// The frames as one slice, or `None` if a body is stored separately.
    pub(crate) fn in_one_piece(&self) -> Option<&[u8]> {
        self.bodies.is_empty().then_some(&self.text)
    }

    /// Fills `slices` for a vectored write, starting at byte offset `written`. Stops at `PARTS_MAX` slices.
    ///
    /// Writing a huge body at once would delay the thread's other connections. Returns true if the slices end inside one.
    pub(crate) fn slices<'a>(&'a self, mut written: usize, slices: &mut Vec<IoSlice<'a>>) -> bool {
        const HUGE_BYTES: usize = 2 << 20;
        const STEP_BYTES: usize = 128 << 10;
        const PARTS_MAX: usize = 64;
        let mut is_step = false;
        let mut push = |part: &'a [u8]| {
            if written >= part.len() {
                written -= part.len();
            } else {
                let rest = &part[written..];
                is_step = part.len() > HUGE_BYTES && rest.len() > STEP_BYTES;
                slices.push(IoSlice::new(if is_step { &rest[..STEP_BYTES] } else { rest }));
                written = 0;
            }
            slices.len() < PARTS_MAX && !is_step
        };
        let mut text_at = 0;
        for (at, body) in &self.bodies {
            if !(push(&self.text[text_at..*at]) && push(body)) {
                return is_step;
            }
            text_at = *at;
        }
        push(&self.text[text_at..]);
        is_step
    }

    /// Empties the chunk for reuse, and releases the excess capacity that a large batch left.
    pub(crate) fn clear(&mut self) {
        const KEEP_BYTES_MAX: usize = 256 * 1024;
        self.text.clear();
        self.bodies.clear();
        self.body_bytes = 0;
        self.text.shrink_to(KEEP_BYTES_MAX);
    }
}

/// Truncates a remark, because it may quote client input of any length.
pub fn shown(remark: &str) -> &str {
    const REMARK_BYTES_MAX: usize = 4096;
    let mut end = remark.len().min(REMARK_BYTES_MAX);
    while !remark.is_char_boundary(end) {
        end -= 1;
    }
    &remark[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_command_is_written_like_a_small_one() {
        let mut chunk = Chunk::default();
        let mut expected = Vec::new();
        for bytes in [0, COMMAND_COPY_BYTES_MAX + 1, COMMAND_COPY_BYTES_MAX, 3 << 20] {
            let command =
                Command::reply(&protocol::header::Empty {}).with_body(vec![bytes as u8; bytes]);
            command.encode(&mut expected);
            chunk.command(command);
        }
        assert_eq!(chunk.bodies.len(), 2);
        assert_eq!(written(&chunk, 50_000), expected);
    }

    fn written(chunk: &Chunk, step: usize) -> Vec<u8> {
        let mut all = Vec::new();
        while all.len() < chunk.len() {
            let mut slices = Vec::new();
            chunk.slices(all.len(), &mut slices);
            let flat: Vec<u8> = slices.iter().flat_map(|slice| slice.to_vec()).collect();
            all.extend_from_slice(&flat[..step.min(flat.len())]);
        }
        all
    }

    #[test]
    fn a_long_remark_is_cut_between_characters() {
        assert_eq!(shown("short"), "short");
        let long = format!("x{}", "ü".repeat(4096));
        assert_eq!(shown(&long).len(), 4095);
    }

    #[test]
    fn bodies_are_spliced_in_where_they_belong_however_little_is_written_at_once() {
        let large = Bytes::from(vec![b'x'; COPY_BYTES_MAX + 1]);
        let to = ReplyTo::new(&Command::request(9, &protocol::header::Empty {}));
        let to = ReplyTo { opaque: 7, encoding: Encoding::Binary, ..to };
        let mut one = Chunk::default();
        one.reply(to, &protocol::header::Empty {}, &[Bytes::from_static(b"ab"), large.clone()]);
        let mut chunk = Chunk::default();
        chunk.refuse(to, &Refusal::unsupported(9));
        chunk.append(one);
        chunk.reply(to, &protocol::header::Empty {}, &[large]);
        let whole = written(&chunk, usize::MAX);
        for step in [1, 7, 1000] {
            assert_eq!(written(&chunk, step), whole);
        }
        let mut rest = whole.as_slice();
        let mut bodies = Vec::new();
        while let Ok(Some(len)) = frame::frame_len(rest) {
            let mut frame = rest[..len].to_vec();
            bodies.push(Command::decode(&mut frame).unwrap().body.len());
            rest = &rest[len..];
        }
        assert_eq!(bodies, [0, COPY_BYTES_MAX + 3, COPY_BYTES_MAX + 1]);
    }
}
