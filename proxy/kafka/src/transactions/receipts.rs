//! Repeats this proxy's receipts to the coordinator. A commit can then notice that a broker group
//! has lost writes, even if that group is the coordinator's.

use std::time::Duration;

use coordinator::transactions::{BYTES_MAX, Call, RECEIPT_PERIOD_MS, Reply};

use super::client::ask;
use crate::server::Server;

/// Sends each receipt until its transaction is complete. It never returns.
pub(super) async fn repeat(server: &Server) {
    loop {
        tokio::time::sleep(Duration::from_millis(RECEIPT_PERIOD_MS.unsigned_abs())).await;

        let mut rest = server.receipts.all();
        while !rest.is_empty() {
            let mut page = Vec::new();
            let mut bytes = 0;
            while let Some(receipt) = rest.pop_if(|_| bytes < BYTES_MAX) {
                bytes += coordinator::encode(&receipt).len();
                page.push(receipt);
            }

            let Ok(Reply::Open(open)) = ask(server, Call::Receipts(page.clone())).await else {
                break;
            };
            for (sent, is_open) in page.iter().zip(open) {
                if !is_open {
                    server.receipts.remove(sent);
                }
            }
        }
    }
}
