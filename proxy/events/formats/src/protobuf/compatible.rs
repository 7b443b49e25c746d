//! Decides whether one schema can read the messages of another. Messages are matched by name, and fields by number.

use std::collections::{HashMap, HashSet, VecDeque};

use events::schema::{FAULTS_MAX, Fault};

use super::model::{Field, Kind, Label, Message, Model};
use super::wire::is_packable;

struct Comparison<'s> {
    reader: &'s Model,
    writer: &'s Model,
    reader_name: &'s str,
    writer_name: &'s str,
    /// Pairs of a reader's and a writer's message that remain to be compared.
    open: VecDeque<(usize, usize)>,
    faults: Vec<Fault>,
}

pub(super) fn faults(
    reader: &Model,
    writer: &Model,
    reader_name: &str,
    writer_name: &str,
) -> Vec<Fault> {
    let open = VecDeque::new();
    let faults = Vec::new();
    let mut seen = HashSet::new();
    let mut it = Comparison { reader, writer, reader_name, writer_name, open, faults };
    if reader.package != writer.package {
        it.add("package".to_owned(), it.differs(&reader.package, &writer.package));
    }
    it.match_names(&reader.top_level, &writer.top_level);
    while let Some(pair) = it.open.pop_front() {
        if seen.insert(pair) {
            it.message(&reader.messages[pair.0], &writer.messages[pair.1]);
        }
    }
    it.faults
}

impl Comparison<'_> {
    fn add(&mut self, path: String, error: String) {
        if self.faults.len() < FAULTS_MAX {
            self.faults.push(Fault { path, error });
        }
    }

    fn differs(&self, read: &str, written: &str) -> String {
        format!("is `{written}` in {}, but `{read}` in {}", self.writer_name, self.reader_name)
    }

    fn match_names(&mut self, read: &[usize], written: &[usize]) {
        let known: HashMap<_, _> =
            read.iter().map(|it| (&self.reader.messages[*it].name, *it)).collect();
        for written in written {
            let name = &self.writer.messages[*written].name;
            match known.get(name) {
                Some(read) => self.open.push_back((*read, *written)),
                None => {
                    self.add(name.clone(), format!("is a message that {} lacks", self.reader_name))
                }
            }
        }
    }

    fn message(&mut self, read: &Message, written: &Message) {
        let Self { reader_name, writer_name, .. } = *self;
        let path = |field: &Field| format!("{}.{:.200}", read.name, field.name);
        let mut first_members = HashMap::new();
        let mut kept = HashSet::new();
        for field in &read.fields {
            if read.requires(field.number) && !written.requires(field.number) {
                self.add(
                    path(field),
                    format!("is required in {reader_name}, but not in {writer_name}"),
                );
            }
            let Some(old) = written.numbered(field.number) else { continue };
            if !self.reads(field, old) {
                self.add(
                    path(field),
                    self.differs(&type_name(self.reader, field), &type_name(self.writer, old)),
                );
            }
            kept.extend(old.oneof);
            let first = field.oneof.map_or(old, |it| *first_members.entry(it).or_insert(old));
            if first.number != old.number && (old.oneof.is_none() || old.oneof != first.oneof) {
                let other = &first.name;
                self.add(path(field), format!("shares a oneof with `{other:.200}` in {reader_name}, but {writer_name} can set both"));
            }
        }
        // A `oneof` may be removed as a whole.
        let names: HashSet<_> = read.oneofs.iter().collect();
        kept.extend((0..written.oneofs.len()).filter(|it| names.contains(&written.oneofs[*it])));
        for old in written.fields.iter().filter(|it| read.numbered(it.number).is_none()) {
            if written.requires(old.number) {
                self.add(path(old), format!("is a required field that {reader_name} lacks"));
            } else if old.oneof.is_some_and(|it| kept.contains(&it)) {
                self.add(path(old), format!("is a member of a oneof, and {reader_name} lacks it"));
            }
        }
        let nested = |message: &Message| Vec::from_iter(message.nested.iter().map(|it| it.1));
        self.match_names(&nested(read), &nested(written));
    }

    fn reads(&mut self, read: &Field, written: &Field) -> bool {
        if let (Kind::Message(one), Kind::Message(other)) = (read.kind, written.kind) {
            let is_map = read.label == Label::Map;
            let is_same = (is_map, read.is_group)
                == (written.label == Label::Map, written.is_group)
                && (is_map || self.reader.messages[one].name == self.writer.messages[other].name);
            self.open.extend(is_same.then_some((one, other)));
            return is_same;
        }
        // A single number cannot be read from a packed list. Confluent also refuses a list in place of an `optional` number.
        let changes_count = match (read.label, written.label) {
            (Label::List, other) => other == Label::Optional && written.oneof.is_none(),
            (_, other) => other == Label::List,
        };
        encoding(read.kind) == encoding(written.kind) && !(changes_count && is_packable(read.kind))
    }
}

/// One type for each group of types that can replace each other.
fn encoding(kind: Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Null | Kind::Enum(_) => {
            Kind::Int64
        }
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::String => Kind::Bytes,
        other => other,
    }
}

fn type_name(model: &Model, field: &Field) -> String {
    let name = match field.kind {
        _ if field.label == Label::Map => "map",
        _ if field.is_group => "group",
        Kind::Message(it) => &model.messages[it].full_name,
        Kind::Enum(it) => &model.enums[it].full_name,
        other => &format!("{other:?}").to_lowercase(),
    };
    [if field.label == Label::List { "repeated " } else { "" }, name].concat()
}
