//! Checks the sender's IP address, which a load balancer may report in `X-Forwarded-For`.

use std::net::{IpAddr, SocketAddr};

use super::outcome::Rejection;
use super::request::Request;
use super::source::Source;
use crate::address::{IpNet, parse_network};

pub(super) fn check(source: &Source, request: &Request) -> Result<(), Rejection> {
    if source.addresses.is_empty() {
        return Ok(());
    }
    let sender = sender(request, &networks(&source.trusted_proxies))?;
    match contains(&networks(&source.addresses), sender) {
        true => Ok(()),
        false => Err(Rejection::Address(sender)),
    }
}

/// Each load balancer appends the address of its client, and the sender controls all earlier entries. The sender is
/// therefore the last address that is not a trusted load balancer.
fn sender(request: &Request, trusted: &[IpNet]) -> Result<IpAddr, Rejection> {
    let mut sender = request.peer.to_canonical();
    let lines = request.headers.iter().filter(|(name, _)| name == "x-forwarded-for");
    for entry in lines.flat_map(|(_, line)| line.split(',')).rev() {
        if !contains(trusted, sender) {
            break;
        }
        sender = parse_entry(entry.trim()).ok_or(Rejection::Forwarded)?.to_canonical();
    }
    Ok(sender)
}

/// Some load balancers add the port, or put an IPv6 address in brackets.
fn parse_entry(entry: &str) -> Option<IpAddr> {
    let with_port = entry.parse::<SocketAddr>().map(|address| address.ip());
    with_port.or_else(|_| entry.trim_matches(['[', ']']).parse()).ok()
}

fn networks(texts: &[String]) -> Vec<IpNet> {
    texts.iter().filter_map(|text| parse_network(text).ok()).collect()
}

fn contains(networks: &[IpNet], address: IpAddr) -> bool {
    networks.iter().any(|network| network.contains(&address))
}
