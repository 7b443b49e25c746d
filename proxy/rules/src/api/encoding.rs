//! Decompresses the bodies of requests that publish events.

use std::io::Read as _;

use api::{Error, Result};
use bytes::Bytes;
use flate2::read::{MultiGzDecoder, ZlibDecoder};
use remoting::blocking::spawn_blocking;
use remoting::budget::{Purpose, Reservation};
use remoting::http::{Request, StatusCode, header};

/// The highest ratio that deflate can reach.
const RATIO_MAX: usize = 1032;

/// Replaces a compressed body with its content, which may have at most `bytes_max` bytes. If `bytes_max` is `None`, the
/// route does not accept compressed bodies. The caller holds the reservation while it uses the content.
pub(super) async fn decode(request: &mut Request, bytes_max: Option<usize>) -> Result<Reservation> {
    let codings = codings(request);
    if codings.is_empty() || request.body.is_empty() {
        return Ok(Reservation::default());
    }
    let unsupported = |advice: &str| {
        let message = format!("the request has an unsupported `Content-Encoding`; {advice}");
        Error::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message)
    };
    let bytes_max = bytes_max.ok_or_else(|| unsupported("send the body uncompressed"))?;
    let is_gzip = match codings.join(",").as_str() {
        "gzip" | "x-gzip" => true,
        "deflate" => false,
        // A webhook event records the header together with the original bytes, so its receiver can decode them.
        _ if request.path.starts_with("/v1/webhooks/") => return Ok(Reservation::default()),
        _ => return Err(unsupported("use gzip or deflate, or send the body uncompressed")),
    };
    let body = request.body.clone();
    let mut reservation = Purpose::ProxyWork.reserve(bytes_max.min(RATIO_MAX * body.len())).await;
    let decoding = spawn_blocking(move || decompress(&body, is_gzip, bytes_max));
    let failed = |_| Error::unavailable("decompression was interrupted");
    request.body = decoding.await.map_err(failed)??;
    request.headers.remove(header::CONTENT_ENCODING);
    request.headers.insert(header::CONTENT_LENGTH, request.body.len().into());

    // The events are a second copy.
    reservation.resize(2 * request.body.len());
    Ok(reservation)
}

/// The content codings of a request, in lower case. Some senders mistakenly name the character set in this header.
fn codings(request: &Request) -> Vec<String> {
    let mut codings = Vec::new();
    for value in request.headers.get_all(header::CONTENT_ENCODING) {
        let value = String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase();
        let names = value.split(',').map(str::trim);
        let names = names.filter(|name| !matches!(*name, "" | "identity" | "utf-8" | "utf8"));
        codings.extend(names.map(str::to_owned));
    }
    codings
}

fn decompress(body: &[u8], is_gzip: bool, bytes_max: usize) -> Result<Bytes> {
    let mut content = Vec::new();
    let limit = bytes_max as u64 + 1;
    let read = match is_gzip {
        true => MultiGzDecoder::new(body).take(limit).read_to_end(&mut content),
        false => ZlibDecoder::new(body).take(limit).read_to_end(&mut content),
    };
    read.map_err(|error| {
        Error::invalid(format!("the request body does not match its `Content-Encoding`: {error}"))
    })?;
    if content.len() > bytes_max {
        let message =
            format!("the decompressed request body exceeds the limit of {bytes_max} bytes");
        return Err(Error::new(StatusCode::PAYLOAD_TOO_LARGE, message));
    }
    Ok(content.into())
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::read::{GzEncoder, ZlibEncoder};

    use super::*;

    #[test]
    fn a_body_must_be_complete_and_within_the_limit() {
        let content = [b'x'; 1000];
        let mut gzip = Vec::new();
        let mut zlib = Vec::new();
        GzEncoder::new(&content[..], Compression::fast()).read_to_end(&mut gzip).unwrap();
        ZlibEncoder::new(&content[..], Compression::fast()).read_to_end(&mut zlib).unwrap();
        for (body, is_gzip) in [(gzip, true), (zlib, false)] {
            let status = |body: &[u8], max| decompress(body, is_gzip, max).unwrap_err().status;
            assert_eq!(decompress(&body, is_gzip, 1000).unwrap(), content[..]);
            assert_eq!(status(&body, 999), StatusCode::PAYLOAD_TOO_LARGE);
            assert_eq!(status(&body[..body.len() - 6], 1000), StatusCode::BAD_REQUEST);
            assert_eq!(status(b"{}", 1000), StatusCode::BAD_REQUEST);
        }
    }
}
