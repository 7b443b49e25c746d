//! Turns a new ACL into a policy entry, or says why no entry would decide as Kafka does.

use std::net::IpAddr;

use auth::{Action, Decision, Entry, Operation};
use kafka_core::error::Refusal;
use kafka_core::topics::names;
use protocol::internal;
use protocol::kafka::stored_group;
use protocol::naming::is_kafka_topic;

use super::binding::{
    ALLOW, Binding, CLUSTER, CLUSTER_NAME, DENY, GROUP, LITERAL, PREFIXED, Resource, TOPIC,
    TRANSACTIONAL_ID, USER_PREFIX, WILDCARD, invalid,
};

/// Limit (Kafka): Length of the resource name in an ACL. The error is `INVALID_REQUEST`.
const NAME_BYTES_MAX: usize = 1024;
/// The bytes that remain of a shortened name. No stored name shows whether it had a longer prefix.
const TOPIC_PREFIX_BYTES_MAX: usize = 110;
const GROUP_PREFIX_BYTES_MAX: usize = 103;

/// The name of the user to whom an ACL applies.
pub(super) fn user(binding: &Binding) -> Result<&str, Refusal> {
    match binding.principal.strip_prefix(USER_PREFIX) {
        Some(name) if name.contains('=') => Err(invalid(
            "the subject of a certificate must have one common name, which names its user, as in \
             `User:CN=shop,O=example`",
        )),
        Some(name) if (1..=auth::NAME_BYTES_MAX).contains(&name.len()) => Ok(name),
        _ => Err(invalid(format!(
            "the principal must be User:NAME, with a name of 1 to {} bytes; use \
             `ferromq user role` for groups of users",
            auth::NAME_BYTES_MAX
        ))),
    }
}

pub(super) fn of(binding: &Binding) -> Result<Entry, Refusal> {
    let decision = match binding.permission {
        ALLOW => Decision::Allow,
        DENY => Decision::Deny,
        _ => return Err(invalid("the permission type must be Allow or Deny")),
    };
    let operation = Operation::EACH.into_iter().find(|known| *known as i8 == binding.operation);
    let operation = operation.ok_or_else(|| {
        invalid(
            "the operation must be All, Read, Write, Create, Delete, Alter, Describe, \
             DescribeConfigs, AlterConfigs or IdempotentWrite; leave out the others, because they \
             govern requests that are not served",
        )
    })?;

    let mut entry = Entry {
        resource: resource(&binding.resource)?,
        actions: vec![Action::Kafka(operation).name().to_owned()],
        source_ips: sources(&binding.host)?,
        // A denial would also cover the names that may have had its prefix, which Kafka's does not.
        decision: Decision::Allow,
    };
    if let Some(reason) = entry.why_unmatched() {
        return Err(invalid(format!("`{}` is not supported, because {reason}", entry.resource)));
    }
    entry.decision = decision;
    Ok(entry)
}

fn resource(Resource { kind, name, pattern }: &Resource) -> Result<String, Refusal> {
    if ![LITERAL, PREFIXED].contains(pattern) {
        return Err(invalid("the pattern type must be Literal or Prefixed"));
    }
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Err(invalid(format!("the resource name must have 1 to {NAME_BYTES_MAX} bytes")));
    }

    let is_prefix = *pattern == PREFIXED;
    let label = match *kind {
        TOPIC => "Topic",
        GROUP => "Group",
        TRANSACTIONAL_ID => "TransactionalId",
        CLUSTER if name == CLUSTER_NAME && !is_prefix => return Ok("Cluster:*".to_owned()),
        CLUSTER => {
            return Err(invalid(format!("the cluster has the literal name `{CLUSTER_NAME}`")));
        }
        _ => {
            return Err(invalid(
                "the resource type must be Topic, Group, Cluster or TransactionalId; leave out the \
                 others, because delegation tokens are not supported",
            ));
        }
    };
    if name == WILDCARD && !is_prefix {
        return Ok(format!("{label}:*"));
    }

    if name.contains('*') {
        return Err(invalid(
            "`*` is a wildcard only as a whole literal name; for a prefix, omit it and use the \
             pattern type Prefixed",
        ));
    }
    if name.trim() != name {
        return Err(invalid("the resource name must not begin or end with a blank"));
    }
    match *kind {
        TOPIC => check_topic(name, is_prefix)?,
        GROUP => check_group(name, is_prefix)?,
        _ => {}
    }
    Ok(format!("{label}:{name}{}", if is_prefix { "*" } else { "" }))
}

fn check_topic(name: &str, is_prefix: bool) -> Result<(), Refusal> {
    if !is_prefix || !is_kafka_topic(name) {
        return names::stored(name).map(drop).map_err(|refusal| invalid(refusal.message));
    }
    check_prefix(name, TOPIC_PREFIX_BYTES_MAX)
}

fn check_group(name: &str, is_prefix: bool) -> Result<(), Refusal> {
    if name.contains(['%', '|']) {
        return Err(invalid(
            "a group's name with `%` or `|` would also stand for another group; write a dot for \
             `%`, or rename the group",
        ));
    }
    if is_prefix {
        return check_prefix(name, GROUP_PREFIX_BYTES_MAX);
    }
    if internal::is_group(&stored_group(name)) {
        return Err(invalid(format!("the name `{name}` is reserved for a system group")));
    }
    Ok(())
}

fn check_prefix(prefix: &str, bytes_max: usize) -> Result<(), Refusal> {
    if prefix.len() > bytes_max {
        return Err(invalid(format!(
            "a long name is stored with only its first {bytes_max} bytes; use a shorter prefix or \
             the whole name"
        )));
    }
    Ok(())
}

fn sources(host: &str) -> Result<Vec<String>, Refusal> {
    if host == WILDCARD {
        return Ok(Vec::new());
    }

    // The address of a client is compared in its IPv4 form, if it has one.
    let is_canonical = |address: IpAddr| address.to_canonical() == address;
    match auth::network::parse(host) {
        Some(network) if is_canonical(network.addr()) && host.trim() == host => {
            Ok(vec![host.to_owned()])
        }
        _ => Err(invalid(
            "the host must be `*`, an IP address such as 10.0.0.7, or a network such as 10.0.0.0/8",
        )),
    }
}
