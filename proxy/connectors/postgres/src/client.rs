//! A connection that exchanges the messages of PostgreSQL's frontend/backend protocol.

use std::str::FromStr;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use connector::{Dialer, SinkError, SourceError, Stream};
use futures_util::FutureExt;
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Of a larger message, only the first [`CUT_BYTES`] are kept. Hexadecimal digits need half as much room again as Base64.
pub(crate) const MESSAGE_BYTES_MAX: usize = connector::EVENT_BYTES_MAX / 2 * 3;
const CUT_BYTES: usize = 1024;
const READ_BYTES: usize = 128 * 1024;
/// The size limit of all rows that [`Client::query`] returns.
const RESULT_BYTES_MAX: usize = 32 * 1024 * 1024;
const ERROR_CHARACTERS_MAX: usize = 1000;
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Error {
    pub(crate) message: String,
    /// The SQLSTATE. It is empty unless the server has reported the error.
    pub(crate) code: String,
    /// Whether the server points to a place in the statement.
    pub(crate) has_position: bool,
}

#[derive(Debug)]
pub(crate) struct Client {
    stream: Box<dyn Stream>,
    input: BytesMut,
    /// The messages that [`Client::flush`] sends.
    pub(crate) output: BytesMut,
    /// The number of bytes that remain of a message that was cut.
    skipped: usize,
    pub(crate) dialer: Dialer,
}

#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) tag: u8,
    pub(crate) body: Bytes,
    /// Whether the message exceeded [`MESSAGE_BYTES_MAX`].
    pub(crate) is_cut: bool,
}

/// One row of a result, in text format. A row that was cut has no values.
#[derive(Debug, Default)]
pub(crate) struct Record(pub(crate) Vec<Option<Bytes>>);

/// Reads the fields of a message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cursor<'a>(pub(crate) &'a [u8]);

impl Client {
    pub(crate) fn new(stream: Box<dyn Stream>, dialer: Dialer) -> Self {
        Self { stream, input: BytesMut::new(), output: BytesMut::new(), skipped: 0, dialer }
    }

    /// Runs statements and returns the rows of all of them.
    pub(crate) async fn query(&mut self, sql: &str) -> Result<Vec<Record>> {
        self.query_within(sql, QUERY_TIMEOUT).await
    }

    pub(crate) async fn query_within(&mut self, sql: &str, limit: Duration) -> Result<Vec<Record>> {
        frontend::query(sql, &mut self.output)?;
        within(limit, self.finish()).await
    }

    /// Runs statements that return one row.
    pub(crate) async fn query_one(&mut self, sql: &str) -> Result<Record> {
        self.query(sql).await?.pop().ok_or_else(Error::malformed)
    }

    /// Starts a statement whose messages the caller reads.
    pub(crate) async fn start(&mut self, sql: &str) -> Result<()> {
        frontend::query(sql, &mut self.output)?;
        within(QUERY_TIMEOUT, self.flush()).await
    }

    /// The next row of the statements that were started, or `None` when the server is ready for the next query.
    pub(crate) async fn next_row(&mut self) -> Result<Option<Message>> {
        loop {
            match self.receive().await {
                Ok(message) if message.tag == b'D' => return Ok(Some(message)),
                Ok(message) if message.tag == b'Z' => return Ok(None),
                Ok(_) => {}
                Err(error) if error.code.is_empty() => return Err(error),
                Err(error) => {
                    // The session stays usable.
                    let _ = within(QUERY_TIMEOUT, self.finish()).await;
                    return Err(error);
                }
            }
        }
    }

    /// Sends the output and reads until the server is ready for the next query.
    pub(crate) async fn finish(&mut self) -> Result<Vec<Record>> {
        self.flush().await?;
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut failure = None;
        loop {
            let message = match self.receive().await {
                Ok(message) => message,
                Err(error) if error.code.is_empty() => return Err(failure.unwrap_or(error)),
                Err(error) => {
                    if let Some(first) = failure.replace(error) {
                        return Err(first);
                    }
                    continue;
                }
            };
            match message.tag {
                b'Z' => return failure.map_or(Ok(records), Err),
                b'D' => {
                    bytes += message.body.len() + size_of::<Record>();
                    if bytes > RESULT_BYTES_MAX {
                        return Err(Error::new(format!(
                            "a result exceeds {RESULT_BYTES_MAX} bytes"
                        )));
                    }
                    records.push(Record::parse(&message)?);
                }
                _ => {}
            }
        }
    }

    /// Sends the output. It reads while it waits, because a server that cannot send its answers stops reading.
    pub(crate) async fn flush(&mut self) -> Result<()> {
        let (mut reader, mut writer) = tokio::io::split(&mut self.stream);
        let write = async {
            writer.write_all_buf(&mut self.output).await?;
            writer.flush().await
        };
        let read = async {
            while self.input.len() < MESSAGE_BYTES_MAX
                && reader.read_buf(&mut self.input).await.is_ok_and(|count| count > 0)
            {}
            std::future::pending().await
        };
        tokio::select! {
            biased;
            written = write => Ok(written?),
            () = read => Ok(()),
        }
    }

    pub(crate) async fn receive(&mut self) -> Result<Message> {
        loop {
            match self.buffered()? {
                Some(message) => return Ok(message),
                None => self.fill().await?,
            }
        }
    }

    /// The next message if it has arrived. An error response becomes an error.
    pub(crate) fn buffered(&mut self) -> Result<Option<Message>> {
        match Message::split(&mut self.input, &mut self.skipped)? {
            Some(Message { tag: b'E', body, .. }) => {
                Err(Error::of_server(&body, &|text| self.dialer.redact(text)))
            }
            message => Ok(message),
        }
    }

    /// Waits for more input. This is safe to cancel.
    pub(crate) async fn fill(&mut self) -> Result<()> {
        if self.input.capacity() - self.input.len() < READ_BYTES / 8 {
            self.input.reserve(READ_BYTES);
        }
        match self.stream.read_buf(&mut self.input).await? {
            0 => Err(Error::new("PostgreSQL has closed the connection")),
            _ => Ok(()),
        }
    }

    /// Whether the server has neither closed an unused connection nor sent anything on it.
    pub(crate) fn is_quiet(&mut self) -> bool {
        self.fill().now_or_never().is_none()
    }
}

impl Drop for Client {
    /// Ends the session in order, so that the server does not log a lost connection.
    fn drop(&mut self) {
        if self.output.is_empty() {
            let _ = self.stream.write(b"X\0\0\0\x04").now_or_never();
        }
    }
}

pub(crate) async fn within<T>(limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| Error::new(format!("PostgreSQL did not answer within {} s", limit.as_secs()));
    tokio::time::timeout(limit, work).await.map_err(late)?
}

impl Message {
    /// Removes the next message from `input`, if it has arrived. `skipped` counts the remaining bytes of a cut message.
    pub(crate) fn split(input: &mut BytesMut, skipped: &mut usize) -> Result<Option<Self>> {
        let present = input.len().min(*skipped);
        input.advance(present);
        *skipped -= present;
        let Some(&[tag, a, b, c, d]) = input.first_chunk() else { return Ok(None) };
        let length = (u32::from_be_bytes([a, b, c, d]) as usize).checked_sub(4);
        let length = length.ok_or_else(Error::malformed)?;
        let is_cut = length > MESSAGE_BYTES_MAX;
        let kept = if is_cut { CUT_BYTES } else { length };
        if input.len() < 5 + kept {
            return Ok(None);
        }
        input.advance(5);
        *skipped = length - kept;
        Ok(Some(Self { tag, body: input.split_to(kept).freeze(), is_cut }))
    }
}

impl Record {
    pub(crate) fn parse(message: &Message) -> Result<Self> {
        if message.is_cut {
            return Ok(Self::default());
        }
        let mut cursor = Cursor(&message.body);
        let values = (0..cursor.u16()?).map(|_| Ok(cursor.value()?.map(Bytes::copy_from_slice)));
        Ok(Self(values.collect::<Result<_>>()?))
    }

    /// The text of a column. It is empty for null.
    pub(crate) fn text(&self, column: usize) -> String {
        let value = self.0.get(column).and_then(Option::as_deref);
        String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
    }

    pub(crate) fn flag(&self, column: usize) -> bool {
        self.text(column) == "t"
    }

    pub(crate) fn parsed<T: FromStr>(&self, column: usize) -> Result<T> {
        self.text(column).parse().map_err(|_| Error::malformed())
    }
}

impl<'a> Cursor<'a> {
    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        self.0.split_off(..count).ok_or_else(Error::malformed)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N)?.try_into().map_err(|_| Error::malformed())
    }

    pub(crate) fn u8(&mut self) -> Result<u8> {
        self.array().map(u8::from_be_bytes)
    }

    pub(crate) fn u16(&mut self) -> Result<u16> {
        self.array().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64> {
        self.array().map(u64::from_be_bytes)
    }

    /// Text that ends with a zero byte.
    pub(crate) fn string(&mut self) -> Result<String> {
        let end = self.0.iter().position(|byte| *byte == 0).ok_or_else(Error::malformed)?;
        Ok(String::from_utf8_lossy(&self.take(end + 1)?[..end]).into_owned())
    }

    /// Bytes behind their length, or `None` for null.
    pub(crate) fn value(&mut self) -> Result<Option<&'a [u8]>> {
        match self.u32()? {
            u32::MAX => Ok(None),
            length => self.take(length as usize).map(Some),
        }
    }
}

impl Error {
    pub(crate) fn new(message: impl ToString) -> Self {
        Self { message: message.to_string(), ..Self::default() }
    }

    pub(crate) fn malformed() -> Self {
        Self::new("the server sent a message that does not follow PostgreSQL's protocol")
    }

    /// An error after which the session is still usable, as it is after one of the server.
    pub(crate) fn passing(message: impl ToString) -> Self {
        Self { code: "55000".to_owned(), ..Self::new(message) }
    }

    /// Reads an error response. `redact` removes secrets from its text.
    pub(crate) fn of_server(body: &[u8], redact: &dyn Fn(&str) -> String) -> Self {
        let field = |tag: u8| {
            let found = body.split(|byte| *byte == 0).find(|field| field.first() == Some(&tag));
            found.map(|field| String::from_utf8_lossy(&field[1..]))
        };
        let parts: Vec<_> = b"MDH".iter().copied().filter_map(field).collect();
        let text = redact(&parts.join("; ")).replace(char::is_control, " ");
        let text: String = text.chars().take(ERROR_CHARACTERS_MAX).collect();
        let code = field(b'C')
            .filter(|code| code.len() == 5 && code.bytes().all(|it| it.is_ascii_alphanumeric()));
        let code = code.as_deref().unwrap_or("XX000").to_owned();
        let message = format!("PostgreSQL reports: {text} (SQLSTATE {code})");
        Self { message, code, has_position: field(b'P').is_some() }
    }

    /// Says what was being done.
    pub(crate) fn during(self, action: &str) -> Self {
        Self { message: format!("cannot {action}: {}", self.message), ..self }
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::new(format!("the exchange with PostgreSQL failed: {error}"))
    }
}

impl From<SinkError> for Error {
    fn from(error: SinkError) -> Self {
        Self::new(error.message)
    }
}

impl From<Error> for SinkError {
    fn from(error: Error) -> Self {
        Self::retryable(error.message)
    }
}

impl From<Error> for SourceError {
    fn from(error: Error) -> Self {
        Self(error.message)
    }
}
