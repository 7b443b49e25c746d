//! Checks whether one Avro schema reads the values of another, with the verdicts of Apache Avro's Java library.

use std::collections::{HashMap, HashSet};
use std::mem::discriminant;

use events::schema::{FAULTS_MAX, Fault};

use super::schema::{Field, Kind, Node, Schema};

/// Recursive types can form many more pairs than either schema has types.
const DEPTH_MAX: usize = 250;
const STEPS_MAX: usize = 4_000_000;
/// The steps that one pair counts as, because its result is stored.
const PAIR_STEPS: usize = 20;

struct Comparison<'a> {
    readers: &'a [Node],
    writers: &'a [Node],
    /// The words for the reader and the writer in messages.
    names: (&'a str, &'a str),
    /// The faults of each pair, with paths that begin at the pair. A pair in progress has none.
    known: HashMap<(usize, usize), Vec<Fault>>,
    steps: usize,
}

pub(super) fn faults(reader: &Schema, writer: &Schema, names: (&str, &str)) -> Vec<Fault> {
    let readers = &reader.nodes[..];
    let writers = &writer.nodes[..];
    let mut comparison = Comparison { readers, writers, names, known: HashMap::new(), steps: 0 };
    let faults = comparison.pair(reader.root, writer.root, 0).unwrap_or_else(|| {
        fault(format!(
            "cannot be compared within {STEPS_MAX} steps and {DEPTH_MAX} levels; simplify the schema, or set the \
             compatibility to `none`"
        ))
    });
    inside("data", faults)
}

/// Each method returns `None` at a limit.
impl Comparison<'_> {
    fn spend(&mut self, steps: usize) -> Option<()> {
        self.steps += steps;
        (self.steps <= STEPS_MAX).then_some(())
    }

    fn pair(&mut self, reader: usize, writer: usize, depth: usize) -> Option<Vec<Fault>> {
        self.spend(PAIR_STEPS).filter(|()| depth <= DEPTH_MAX)?;
        if let Some(faults) = self.known.get(&(reader, writer)) {
            return Some(faults.clone());
        }
        self.known.insert((reader, writer), Vec::new());
        let mut faults = self.compare(reader, writer, depth + 1)?;
        faults.truncate(FAULTS_MAX);
        self.known.insert((reader, writer), faults.clone());
        Some(faults)
    }

    fn compare(&mut self, reader: usize, writer: usize, depth: usize) -> Option<Vec<Fault>> {
        let read = &self.readers[reader];
        let written = &self.writers[writer];
        let (here, there) = self.names;
        let mut faults = Vec::new();
        Some(match (&read.kind, &written.kind) {
            (_, Kind::Union(branches)) => {
                for branch in branches {
                    faults.extend(self.pair(reader, *branch, depth)?);
                }
                faults
            }
            (Kind::Union(branches), _) => {
                faults = fault(format!("can be {} in {there}, but not in {here}", label(written)));
                for branch in branches {
                    if !faults.is_empty() && self.matches(*branch, written)? {
                        faults = self.pair(*branch, writer, depth)?;
                    }
                }
                faults
            }
            _ if !self.matches(reader, written)? => fault(format!(
                "is {} in {here}, but can be {} in {there}",
                label(read),
                label(written)
            )),
            (Kind::Array(own), Kind::Array(other)) => {
                inside("[*]", self.pair(*own, *other, depth)?)
            }
            (Kind::Map(own), Kind::Map(other)) => inside(".*", self.pair(*own, *other, depth)?),
            (Kind::Fixed(own), Kind::Fixed(other)) if own != other => {
                fault(format!("has {own} bytes in {here}, but {other} in {there}"))
            }
            (Kind::Enum(own), Kind::Enum(other)) => {
                self.spend(own.iter().chain(other).map(|it| 1 + it.len()).sum())?;
                let own: HashSet<_> = own.iter().map(String::as_str).collect();
                let default = read.properties.default_value().and_then(|it| own.get(it.as_str()?));
                let missing =
                    other.iter().find(|it| default.is_none() && !own.contains(it.as_str()));
                missing.map_or(faults, |it| {
                    fault(format!("can be `{it:.200}` in {there}, but {here} has neither this symbol nor a default"))
                })
            }
            (Kind::Record(own), Kind::Record(other)) => self.fields(own, other, depth)?,
            _ => faults,
        })
    }

    /// Whether the kinds and names of two types match, regardless of their contents.
    fn matches(&mut self, reader: usize, written: &Node) -> Option<bool> {
        let read = &self.readers[reader];
        self.spend(1 + read.properties.aliases().count())?;
        Some(match (&read.kind, &written.kind) {
            (Kind::Long | Kind::Float | Kind::Double, Kind::Int)
            | (Kind::Float | Kind::Double, Kind::Long)
            | (Kind::Double, Kind::Float)
            | (Kind::Bytes, Kind::String)
            | (Kind::String, Kind::Bytes) => true,
            (own, other) if discriminant(own) != discriminant(other) => false,
            _ => {
                read.short_name() == written.short_name()
                    || read.properties.aliases().any(|it| it == written.name)
            }
        })
    }

    fn fields(&mut self, own: &[Field], other: &[Field], depth: usize) -> Option<Vec<Fault>> {
        self.spend(own.iter().chain(other).flat_map(names).map(|it| 1 + it.len()).sum())?;
        let written: HashMap<_, _> = other.iter().map(|it| (it.name.as_str(), it.kind)).collect();
        let mut faults = Vec::new();
        let (here, there) = self.names;
        for field in own {
            let found = match Vec::from_iter(names(field).filter_map(|it| written.get(it)))[..] {
                [] if field.properties.default_value().is_some() => continue,
                [] => fault(format!("is missing in {there}, and has no default in {here}")),
                [kind] => self.pair(field.kind, *kind, depth)?,
                _ => fault(format!("has aliases in {here} that match several fields of {there}")),
            };
            faults.extend(inside(&format!(".{}", field.name), found));
        }
        Some(faults)
    }
}

fn names(field: &Field) -> impl Iterator<Item = &str> {
    field.properties.aliases().chain([field.name.as_str()])
}

fn label(node: &Node) -> String {
    let kind = match node.kind {
        Kind::Record(_) => "the record ",
        Kind::Enum(_) => "the enum ",
        Kind::Fixed(_) => "the fixed type ",
        _ => "",
    };
    format!("{kind}`{}`", node.name)
}

fn fault(error: String) -> Vec<Fault> {
    vec![Fault { path: String::new(), error }]
}

fn inside(step: &str, mut faults: Vec<Fault>) -> Vec<Fault> {
    faults.iter_mut().for_each(|it| it.path = format!("{step:.200}{:.400}", it.path));
    faults
}
