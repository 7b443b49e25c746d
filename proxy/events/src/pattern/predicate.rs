//! The predicates of a pattern: conditions on one value.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use json::Value;
use json::decimal::Decimal;

use super::fold::{fold, has_suffix_aws, strip_prefix_aws};

/// A value that is neither array nor object.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Scalar<'a> {
    Null,
    Bool(bool),
    Number(Decimal),
    Text(&'a str),
}

#[derive(Debug, Clone)]
pub(crate) enum Predicate {
    Null,
    Bool(bool),
    Number(Decimal),
    Text(Box<str>),
    Prefix(Box<str>),
    Suffix(Box<str>),
    Contains(Box<str>),
    /// Compares the whole string, its prefix or its suffix, ignoring case. The operand is already
    /// case-folded.
    IgnoreCase(Anchor, Box<str>),
    /// Like `IgnoreCase`, but by Amazon's rule. The operand is not case-folded.
    IgnoreCaseAws(Anchor, Box<str>),
    Wildcard(Wildcard),
    Regex(Box<regex::Regex>),
    /// Numeric comparisons that must all hold. With `reads_text`, a string that holds a number counts as that number.
    Numeric {
        bounds: Box<[(Relation, Decimal)]>,
        reads_text: bool,
    },
    /// A string that is an IP address in this network.
    Cidr(IpNet),
    /// Any value at all.
    Exists,
    /// Any value for which none of these holds.
    AnythingBut(Box<[Predicate]>),
    All(Box<[Predicate]>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Anchor {
    Whole,
    Start,
    End,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Relation {
    Equal,
    Unequal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl<'a> Scalar<'a> {
    pub(crate) fn of(value: &'a Value<'_>) -> Option<Self> {
        match value {
            Value::Null => Some(Self::Null),
            Value::Bool(truth) => Some(Self::Bool(*truth)),
            Value::Number(number) => Decimal::parse(number).map(Self::Number),
            Value::Text(text) => Some(Self::Text(text)),
            Value::Array(_) | Value::Object(_) => None,
        }
    }
}

impl Predicate {
    pub(crate) fn holds(&self, value: Scalar<'_>) -> bool {
        match (self, value) {
            (Self::Exists, _) => true,
            (Self::AnythingBut(none), _) => !none.iter().any(|predicate| predicate.holds(value)),
            (Self::All(all), _) => all.iter().all(|predicate| predicate.holds(value)),
            (Self::Null, Scalar::Null) => true,
            (Self::Bool(wanted), Scalar::Bool(truth)) => *wanted == truth,
            (Self::Number(wanted), Scalar::Number(number)) => *wanted == number,
            (Self::Numeric { bounds, .. }, Scalar::Number(number)) => {
                bounds.iter().all(|(relation, bound)| relation.holds(&number, bound))
            }
            (_, Scalar::Text(text)) => self.holds_text(text),
            _ => false,
        }
    }

    fn holds_text(&self, text: &str) -> bool {
        match self {
            Self::Text(wanted) => **wanted == *text,
            Self::Prefix(start) => text.starts_with(&**start),
            Self::Suffix(end) => text.ends_with(&**end),
            Self::Contains(part) => text.contains(&**part),
            Self::IgnoreCase(anchor, wanted) => {
                let mut seen = text.chars().map(fold);
                let mut wanted = wanted.chars();
                match anchor {
                    Anchor::Whole => seen.eq(wanted),
                    Anchor::Start => wanted.all(|c| seen.next() == Some(c)),
                    Anchor::End => wanted.rev().all(|c| seen.next_back() == Some(c)),
                }
            }
            Self::IgnoreCaseAws(Anchor::Whole, wanted) => {
                strip_prefix_aws(wanted, text).is_some_and(str::is_empty)
            }
            Self::IgnoreCaseAws(Anchor::Start, wanted) => strip_prefix_aws(wanted, text).is_some(),
            Self::IgnoreCaseAws(Anchor::End, wanted) => has_suffix_aws(wanted, text),
            Self::Wildcard(wildcard) => wildcard.holds(text),
            Self::Regex(regex) => regex.is_match(text),
            Self::Numeric { reads_text: true, .. } => {
                Decimal::of_text(text).is_some_and(|number| self.holds(Scalar::Number(number)))
            }
            Self::Cidr(network) => address(text).is_some_and(|address| network.contains(&address)),
            _ => false,
        }
    }
}

impl Relation {
    pub(crate) fn holds(self, number: &Decimal, bound: &Decimal) -> bool {
        match self {
            Self::Equal => number == bound,
            Self::Unequal => number != bound,
            Self::Less => number < bound,
            Self::LessOrEqual => number <= bound,
            Self::Greater => number > bound,
            Self::GreaterOrEqual => number >= bound,
        }
    }
}

/// A wildcard pattern, stored as the literal parts between its `*` characters. Each `*` matches any
/// sequence of characters.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Wildcard(pub(crate) Box<[Box<str>]>);

impl Wildcard {
    /// Parses a wildcard pattern, in which `\*` is a literal asterisk and `\\` a literal backslash.
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let mut parts = Vec::new();
        let mut part = String::new();
        let mut chars = text.chars().peekable();
        while let Some(c) = chars.next() {
            match c {
                '*' if chars.peek() == Some(&'*') => {
                    return Err("contains two consecutive `*` characters");
                }
                '*' => parts.push(std::mem::take(&mut part).into()),
                '\\' => match chars.next() {
                    Some(escaped @ ('*' | '\\')) => part.push(escaped),
                    _ => return Err(r"contains an invalid escape; only `\*` and `\\` are allowed"),
                },
                _ => part.push(c),
            }
        }
        parts.push(part.into());
        Ok(Self(parts.into()))
    }

    /// Matches each part at its first occurrence, without backtracking, so the time is linear in
    /// the length of the text.
    fn holds(&self, text: &str) -> bool {
        let [first, middle @ .., last] = &*self.0 else {
            return self.0.first().is_some_and(|whole| **whole == *text);
        };
        let rest = text.strip_prefix(&**first).and_then(|rest| rest.strip_suffix(&**last));
        let rest = rest.and_then(|rest| {
            middle
                .iter()
                .try_fold(rest, |rest, part| rest.find(&**part).map(|at| &rest[at + part.len()..]))
        });
        rest.is_some()
    }
}

/// Parses a network such as `10.0.0.0/24`. The prefix length is required, and host bits are ignored.
pub(crate) fn parse_network(text: &str) -> Option<IpNet> {
    let (address, bits) = text.split_once('/')?;
    if bits.len() > 3 || !bits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    match IpNet::new(address.parse().ok()?, bits.parse().ok()?).ok()? {
        // An IPv4-mapped network becomes an IPv4 network, as the addresses in events do.
        IpNet::V6(v6) if v6.prefix_len() >= 96 && v6.addr().to_ipv4_mapped().is_some() => {
            IpNet::new(v6.addr().to_canonical(), v6.prefix_len() - 96).ok()
        }
        network => Some(network),
    }
}

/// The key under which the matcher indexes a network: its first address.
pub(crate) fn network_key(network: &IpNet) -> [u8; 16] {
    match network.network() {
        IpAddr::V4(first) => first.to_ipv6_mapped().octets(),
        IpAddr::V6(first) => first.octets(),
    }
}

/// Parses an IP address. An IPv4-mapped IPv6 address becomes an IPv4 address.
pub(crate) fn address(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        return text.parse::<Ipv6Addr>().ok().map(|address| IpAddr::V6(address).to_canonical());
    }
    let mut bytes = [0; 4];
    let mut parts = text.split('.');
    for byte in &mut bytes {
        let part = parts.next()?;
        // Leading zeros are accepted and the number is read as decimal, as Amazon does.
        if part.is_empty() || part.len() > 3 || !part.bytes().all(|b| b.is_ascii_digit()) {
            return None;
        }
        *byte = part.parse().ok()?;
    }
    parts.next().is_none().then(|| IpAddr::V4(Ipv4Addr::from(bytes)))
}
