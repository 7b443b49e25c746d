//! The HTTP target of all rules.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::spawn;

use anyhow::{Context, Result};

use crate::http::Connection;
use crate::sequences::client::Body;

/// Readers fail the first delivery of each message whose number is a multiple of this.
pub(crate) const FAILING: u64 = 7;

/// A request of a rule.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) site: usize,
    pub(crate) rule: String,
    pub(crate) number: u64,
    pub(crate) id: String,
    pub(crate) replay: Option<String>,
    pub(crate) is_accepted: bool,
}

#[derive(Debug)]
pub(crate) struct Target {
    address: SocketAddr,
    pub(crate) deliveries: Receiver<Delivery>,
}

type Refused = Arc<Mutex<BTreeSet<(String, u64)>>>;

impl Target {
    pub(crate) fn start() -> Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0))?;
        let address = listener.local_addr()?;
        let refused = Refused::default();
        let (sender, deliveries) = mpsc::channel();
        spawn(move || {
            for stream in listener.incoming().flatten() {
                let sender = sender.clone();
                let refused = refused.clone();
                spawn(move || serve(stream, &sender, &refused));
            }
        });
        Ok(Self { address, deliveries })
    }

    pub(crate) fn url(&self, site: usize, rule: &str) -> String {
        format!("http://{}/{site}/{rule}", self.address)
    }
}

fn serve(stream: TcpStream, sender: &Sender<Delivery>, refused: &Refused) -> Result<()> {
    let mut connection = Connection::new(stream)?;
    loop {
        connection.read()?;
        let path = connection.head.split(' ').nth(1).and_then(|it| it[1..].split_once('/'));
        let (site, rule) = path.context("the path names no rule")?;
        let site = site.parse()?;
        let rule = rule.to_owned();
        let Body { number, .. } = serde_json::from_slice(&connection.body)?;
        let id = connection.header("eb-delivery-id: ").context("no delivery id")?.to_owned();
        let replay = connection.header("eb-replay: ").map(str::to_owned);
        let is_accepted = replay.is_some()
            || !number.is_multiple_of(FAILING)
            || !refused
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert((rule.clone(), number));
        sender.send(Delivery { site, rule, number, id, replay, is_accepted })?;
        let status = if is_accepted { "200 OK" } else { "503 Service Unavailable" };
        connection.write(&format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n"))?;
    }
}
