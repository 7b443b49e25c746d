//! A client for the HTTP API, and a server for the targets of rules and flows.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Full};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;

use crate::cluster::CLIENT_HOST;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Makes a request such as `GET /v1/flows`, and returns the body of a successful response.
pub(crate) async fn call(proxy: SocketAddr, request: &str, body: &Value) -> Result<Value> {
    let (method, path) = request.split_once(' ').context("the request has no path")?;
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    let request = Request::builder().method(method).uri(path).header("host", proxy.to_string());
    let request = request.header("content-type", "application/json").body(Full::new(body))?;

    let exchange = async {
        let stream = TokioIo::new(TcpStream::connect(proxy).await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        spawn_local(connection);

        let response = sender.send_request(request).await?;
        let status = response.status();
        let body = response.collect().await?.to_bytes();
        ensure!(status.is_success(), "{status}: {}", String::from_utf8_lossy(&body));
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    };
    tokio::time::timeout(TIMEOUT, exchange).await?
}

/// Starts a server, and returns its URL. `handle` gets each complete request.
pub(crate) async fn serve(
    handle: impl Fn(Request<Bytes>) -> StatusCode + 'static,
) -> Result<String> {
    let listener = TcpListener::bind((CLIENT_HOST, 0)).await?;
    let url = format!("http://{}", listener.local_addr()?);

    let handle = Rc::new(handle);
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let handle = handle.clone();
        async move {
            let (head, body) = request.into_parts();
            let mut response = Response::new(Empty::<Bytes>::new());
            *response.status_mut() = match body.collect().await {
                Ok(body) => handle(Request::from_parts(head, body.to_bytes())),
                Err(_) => StatusCode::REQUEST_TIMEOUT,
            };
            Ok::<_, Infallible>(response)
        }
    });

    spawn_local(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let server = hyper::server::conn::http1::Builder::new();
            spawn_local(server.serve_connection(TokioIo::new(stream), service.clone()));
        }
    });
    Ok(url)
}
