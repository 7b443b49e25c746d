//! Adds the codes, values and translations of its sentences to a response, if the request asks for them.

use std::io;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http_body_util::BodyExt as _;
use remoting::blocking::spawn_blocking;
use remoting::http::header::CONTENT_TYPE;
use remoting::http::{Body, Reply, Request};

use crate::answer::LINES;
use crate::route::JSON;

const HEADER: &str = "x-ferromq-notices";
/// A larger response is left as it is.
const BODY_BYTES_MAX: usize = 4 << 20;
/// The beginnings of the line that ends a failed stream.
const ERROR_STARTS: [&[u8]; 2] = [b"{\"code\":", b"{\"error\":"];

/// Returns a JSON object with the field `notices`, if it has any.
///
/// The proxy passes the function in, so that a new text rebuilds none of the crates that use this one.
pub type Annotate = fn(&[u8]) -> Option<Vec<u8>>;

pub(crate) fn are_wanted(request: &Request) -> bool {
    request.header(HEADER) == Some("true")
}

pub(crate) async fn attach(mut reply: Reply, annotate: Annotate) -> Reply {
    let has_type = |name: &str| reply.headers.get(CONTENT_TYPE).is_some_and(|it| it == name);
    let is_json = has_type(JSON);
    let is_lines = has_type(LINES);

    if is_lines {
        let lines = reply.body.into_data_stream().map_ok(move |line| {
            let is_error = ERROR_STARTS.iter().any(|start| line.starts_with(start));
            let annotated = if is_error { annotate(&line) } else { None };
            annotated.map_or(line, Bytes::from)
        });
        reply.body = Body::stream(lines);
    } else if is_json {
        reply.body = match annotated(reply.body, annotate).await {
            Ok(bytes) => Body::whole(bytes),
            Err(error) => Body::stream(futures_util::stream::iter([Err(error)])),
        };
    }
    reply
}

async fn annotated(body: Body, annotate: Annotate) -> io::Result<Bytes> {
    let plain = body.collect().await?.to_bytes();
    if plain.len() > BODY_BYTES_MAX {
        return Ok(plain);
    }
    let copy = plain.clone();
    let annotated = spawn_blocking(move || annotate(&copy)).await.ok().flatten();
    Ok(annotated.map_or(plain, Bytes::from))
}
