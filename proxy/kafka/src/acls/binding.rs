//! An ACL and a filter of ACLs, as Kafka's requests have them.

use std::fmt;

use kafka_core::context::Decode;
use kafka_core::error::Refusal;
use kafka_protocol::error::ResponseError;
use kafka_wire::Reader;

/// In a filter, this matches each type of resource, pattern, operation and permission.
const ANY: i8 = 1;

pub(super) const TOPIC: i8 = 2;
pub(super) const GROUP: i8 = 3;
pub(super) const CLUSTER: i8 = 4;
pub(super) const TRANSACTIONAL_ID: i8 = 5;

/// In a filter, this matches the patterns that apply to a name.
const MATCH: i8 = 2;
pub(super) const LITERAL: i8 = 3;
pub(super) const PREFIXED: i8 = 4;

pub(super) const DENY: i8 = 2;
pub(super) const ALLOW: i8 = 3;

/// All hosts, or all names if it is a literal name.
pub(super) const WILDCARD: &str = "*";
pub(super) const CLUSTER_NAME: &str = "kafka-cluster";
pub(super) const USER_PREFIX: &str = "User:";

/// The names of the numbers from 2 on.
const KINDS: &str = "Topic Group Cluster TransactionalId DelegationToken User";
const PATTERNS: &str = "Match Literal Prefixed";
const OPERATIONS: &str = "All Read Write Create Delete Alter Describe ClusterAction \
    DescribeConfigs AlterConfigs IdempotentWrite CreateTokens DescribeTokens TwoPhaseCommit";
const PERMISSIONS: &str = "Deny Allow";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Resource {
    pub(super) kind: i8,
    pub(super) name: String,
    pub(super) pattern: i8,
}

/// One ACL. The order of the fields sorts the ACLs of a resource together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Binding {
    pub(super) resource: Resource,
    pub(super) principal: String,
    pub(super) host: String,
    pub(super) operation: i8,
    pub(super) permission: i8,
}

/// `None` matches each text.
#[derive(Debug)]
pub(crate) struct Filter {
    kind: i8,
    name: Option<String>,
    pattern: i8,
    pub(super) principal: Option<String>,
    /// The subject of a certificate, which stands for `principal` in the request and its response.
    subject: Option<String>,
    host: Option<String>,
    operation: i8,
    permission: i8,
}

/// The principal of the user that a certificate with this subject signs in as, such as `User:shop` for
/// `User:CN=shop,O=example`. Returns `None` for any other principal.
pub(super) fn of_certificate(principal: &str) -> Option<String> {
    // With an escape, a comma may be part of a value.
    let subject =
        principal.strip_prefix(USER_PREFIX).filter(|subject| !subject.contains(['\\', '"']))?;
    let mut names = subject.split([',', '+']).filter_map(|part| part.trim().strip_prefix("CN="));
    let name = names.next().filter(|name| *name != WILDCARD && names.next().is_none())?;
    Some(format!("{USER_PREFIX}{name}"))
}

/// Version 0 knows only literal names.
fn pattern(reader: &mut Reader, version: i16) -> kafka_wire::Result<i8> {
    if version == 0 { Ok(LITERAL) } else { reader.i8() }
}

impl Decode for Binding {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        Ok(Self {
            resource: Resource {
                kind: reader.i8()?,
                name: reader.string()?,
                pattern: pattern(reader, version)?,
            },
            principal: reader.string()?,
            host: reader.string()?,
            operation: reader.i8()?,
            permission: reader.i8()?,
        })
    }
}

impl Decode for Filter {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let mut filter = Self {
            kind: reader.i8()?,
            name: reader.nullable_string()?,
            pattern: pattern(reader, version)?,
            principal: reader.nullable_string()?,
            subject: None,
            host: reader.nullable_string()?,
            operation: reader.i8()?,
            permission: reader.i8()?,
        };
        if let Some(principal) = filter.principal.as_deref().and_then(of_certificate) {
            filter.subject = filter.principal.replace(principal);
        }
        Ok(filter)
    }
}

impl Resource {
    /// Whether an ACL on this resource applies to a name.
    pub(super) fn applies_to(&self, name: &str) -> bool {
        match self.pattern {
            PREFIXED => name.starts_with(&self.name),
            _ => self.name == name || self.name == WILDCARD,
        }
    }

    /// Whether an ACL on this resource applies to all names of the other.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let is_one_name = self.pattern == LITERAL && self.name != WILDCARD;
        self.kind == other.kind
            && self.applies_to(&other.name)
            && !(is_one_name && other.pattern == PREFIXED)
    }
}

impl Filter {
    pub(super) fn check(&self) -> Result<(), Refusal> {
        for (field, names, number) in [
            ("resource type", KINDS, self.kind),
            ("pattern type", PATTERNS, self.pattern),
            ("operation", OPERATIONS, self.operation),
            ("permission type", PERMISSIONS, self.permission),
        ] {
            if number != ANY && name(names, number).is_none() {
                return Err(invalid(format!("the filter has the unknown {field} {number}")));
            }
        }
        Ok(())
    }

    /// The principal of a matching ACL, as the request has spelled it.
    pub(super) fn principal_of<'a>(&'a self, binding: &'a Binding) -> &'a str {
        self.subject.as_ref().unwrap_or(&binding.principal)
    }

    pub(super) fn matches(&self, binding: &Binding) -> bool {
        let number = |wanted: i8, found: i8| wanted == ANY || wanted == found;
        let text = |wanted: &Option<String>, found: &str| {
            wanted.as_ref().is_none_or(|wanted| wanted == found)
        };

        let resource = &binding.resource;
        let has_name = match self.pattern {
            MATCH => self.name.as_ref().is_none_or(|name| resource.applies_to(name)),
            pattern => number(pattern, resource.pattern) && text(&self.name, &resource.name),
        };
        has_name
            && number(self.kind, resource.kind)
            && text(&self.principal, &binding.principal)
            && text(&self.host, &binding.host)
            && number(self.operation, binding.operation)
            && number(self.permission, binding.permission)
    }
}

/// The form in the audit log.
impl fmt::Display for Binding {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource, principal, host, operation, permission } = self;
        let shown = |names, number| name(names, number).unwrap_or("Unknown");
        write!(
            out,
            "subject={principal} decision={} operation={} host={host} pattern={} resource={}:{}",
            shown(PERMISSIONS, *permission),
            shown(OPERATIONS, *operation),
            shown(PATTERNS, resource.pattern),
            shown(KINDS, resource.kind),
            resource.name
        )
    }
}

fn name(names: &'static str, number: i8) -> Option<&'static str> {
    names.split(' ').nth(usize::try_from(number).ok()?.checked_sub(2)?)
}

pub(super) fn invalid(message: impl ToString) -> Refusal {
    Refusal::new(ResponseError::InvalidRequest, message)
}
