//! `ferromq schema create` and `update`, with their dry run.
//!
//! A file becomes a version of a subject. If a flag asks for a format, or the name or its channel has one, Avro and
//! Protobuf go to the route of formats, which chooses the subject and saves the imports with the channel's permission.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use clap::Args;
use registry::name as subjects;
use serde_json::{Map, Value, json};

use super::file::FileFlags;
use super::flags::Settings;
use super::name::{Name, NameFlags, declared_at, is_live};
use super::{event_type, subject};
use crate::events::catalog::format::{self, Place};
use crate::events::catalog::impact;
use crate::events::format_files::FormatFiles;
use crate::events::print::{list, text};
use crate::events::server::{DryRun, JSON, Server, encoded, has_status};
use crate::failure::Failure;
use crate::output::{Format, Table};
use crate::printable::Printable;
use crate::progress::Stdout;
use crate::terminal::notice;

const DECODING: &str = "Bodies without a schema id";

#[derive(Debug, Clone, Args)]
pub(super) struct SaveArgs {
    #[command(flatten)]
    pub(super) name: NameFlags,
    /// A file with a JSON Schema, an Avro schema or Protobuf messages; `-` reads standard input.
    #[arg(short, long)]
    file: Option<PathBuf>,
    #[command(flatten)]
    reading: FileFlags,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    decoding: Decoding,
}

/// The settings of a format. An omitted flag keeps its stored value.
#[derive(Debug, Clone, Default, PartialEq, Args)]
struct Decoding {
    /// The Protobuf message of the bodies, if the file has several.
    #[arg(long, value_name = "NAME", help_heading = DECODING)]
    message: Option<String>,
    /// Whether the bodies have Confluent's prefix [default: auto]
    #[arg(long, value_parser = ["auto", "none", "confluent"], help_heading = DECODING)]
    framing: Option<String>,
    /// An Avro schema that defines named types which the file uses. Can be repeated.
    #[arg(long, value_name = "FILE", help_heading = DECODING)]
    import: Vec<PathBuf>,
    /// An earlier Avro schema that stored messages were written with. Can be repeated, newest first [default: those of
    /// earlier updates]
    #[arg(long, value_name = "FILE", help_heading = DECODING)]
    earlier: Vec<PathBuf>,
}

fn wrong(reason: &str) -> Failure {
    Failure::Wrong(reason.to_owned())
}

fn is_binary(file: &Value) -> bool {
    file["format"] == "avro" || file["format"] == "protobuf"
}

pub(super) fn run(server: &Server, name: &Name, args: &SaveArgs, is_update: bool) -> Result<()> {
    let file = args.file.as_deref().map(|path| args.reading.read(path)).transpose()?;
    let file = file.as_ref();
    if let Some(file) = file.filter(|file| file["format"].is_null() && name.event_type().is_none())
    {
        let is_json = serde_json::from_str::<Value>(&text(&file["schema"])).is_ok();
        let reason = "the schema is not JSON; for Protobuf, add --schema-format protobuf";
        ensure!(is_json || name.place().is_none(), wrong(reason));
    }

    let has_decoding = args.decoding != Decoding::default();
    let Some(place) = name.place() else {
        let Decoding { message, framing, import, earlier } = &args.decoding;
        let reason = "--import and --earlier need TYPE, --bus or --topic instead of --subject";
        ensure!(import.is_empty() && earlier.is_empty(), wrong(reason));

        let mut settings = args.settings.clone();
        settings.decoding = has_decoding.then(|| json!({"message": message, "framing": framing}));
        return register(server, name, file, &settings, is_update);
    };

    let is_whole_bus = matches!(name, Name::Bus { kind: None, .. });
    let is_format = match file {
        Some(file) if is_binary(file) => {
            let whole = Place { r#type: None, ..place.clone() };
            has_decoding
                || is_whole_bus
                || declared_at(server, &place)?.is_some()
                || declared_at(server, &whole)?.is_some()
        }
        Some(_) => {
            let reason =
                "--message, --framing, --import and --earlier apply only to Avro and Protobuf";
            ensure!(!has_decoding, wrong(reason));
            ensure!(!is_whole_bus, wrong("a JSON Schema describes one event type; name that type"));
            false
        }
        None => has_decoding,
    };
    if is_format {
        declare(server, name, &place, (file, args), is_update)
    } else {
        register(server, name, file, &args.settings, is_update)
    }
}

/// Saves a version or settings. `file` is the result of [`FileFlags::read`].
pub(super) fn register(
    server: &Server,
    name: &Name,
    file: Option<&Value>,
    settings: &Settings,
    is_update: bool,
) -> Result<()> {
    if let Some((bus, kind)) = name.event_type()
        && settings.mode.is_none()
        && file.is_none_or(event_type::accepts)
    {
        let body = file.map(event_type::schema_in).transpose()?;
        let body = body.map_or_else(|| json!({}), |schema| json!({"schema": schema}));
        if !is_update {
            note_topic(server, bus, kind);
        }
        let saved = event_type::save(server, bus, kind, &settings.added_to(body), is_update);
        return with_impact(server, saved, file, &|request| {
            let answer = event_type::check(server, bus, kind, &with_level(request, settings))?;
            event_type::broken_rules(&answer).for_each(|line| notice(&line));
            Ok(answer["impact"].clone())
        });
    }

    ensure!(
        file.is_some() || !settings.is_empty(),
        wrong("give a schema with -f FILE, or a setting such as --enforce")
    );
    let own = name.own_subject(server)?;
    let is_typed = name.place().is_some_and(|place| place.r#type.is_some());
    let subject = match name.subject(server) {
        Err(error) if is_update => return Err(error),
        // Only the own subject of a type or a tag can be enforced, so it gets the settings if it exists.
        Ok(existing) if file.is_none() && !(is_typed && is_live(server, &own)?) => existing,
        _ => own,
    };

    // Standard input has no ending that tells its format, and a first version has no predecessor to take it from.
    let mut file = file.cloned();
    if let Some(file) = file.as_mut().filter(|file| file["format"].is_null())
        && serde_json::from_str::<Value>(&text(&file["schema"])).is_ok()
        && is_live(server, &subject).is_ok_and(|is_live| !is_live)
    {
        file["format"] = "json".into();
    }
    let file = file.as_ref();

    let mut body = file.cloned().unwrap_or_else(|| json!({}));
    if matches!(name, Name::Topic { tag: None, .. }) && subjects::topic_in(&subject).is_some() {
        body["ofTopic"] = true.into();
    }
    if let Some(place) = name.place() {
        place.note_missing_channel(server, "schema");
        file.into_iter().for_each(|file| note_several_messages(file, name));
    }
    let saved = subject::save(server, &subject, body, settings, is_update);
    with_impact(server, saved, file, &|request| impact_on(server, &subject, request, settings))
}

/// Saves Avro or Protobuf as a format.
fn declare(
    server: &Server,
    name: &Name,
    place: &Place,
    (file, args): (Option<&Value>, &SaveArgs),
    is_update: bool,
) -> Result<()> {
    let SaveArgs { settings, decoding, .. } = args;
    let is_whole_topic = matches!(name, Name::Topic { tag: None, .. });
    let reason = "a declared format of a bus, a type or a tag only decodes, and cannot be enforced; remove --enforce";
    ensure!(
        is_whole_topic || settings.enforce.as_deref().is_none_or(|it| it == "off"),
        wrong(reason)
    );
    let reason =
        "a declared format cannot have --reference; name the files with --import or --import-path";
    ensure!(!args.reading.has_references(), wrong(reason));

    let stored = declared_at(server, place)?;
    if is_update && stored.is_none() {
        name.subject(server)?;
    }
    let format = decoding.merged(stored.as_ref(), file)?;

    // The catalogue checks no compatibility. It cannot be checked here if Avro needs other files.
    let is_checkable =
        format["avro"].is_null() || format["imports"].is_null() && decoding.earlier.is_empty();
    let checked = file.filter(|_| is_checkable);
    let existing = stored.and_then(|_| name.subject(server).ok());
    let has_versions = existing.is_some();
    let subject =
        existing.unwrap_or_else(|| subjects::of_format(&place.channel, place.r#type.as_deref()));
    let verdict = match checked.filter(|_| has_versions) {
        Some(file) => impact::require_compatible(&ask(server, &subject, file, settings)?),
        None => Ok(()),
    };

    let saved = verdict.and_then(|()| format::save(server, place, &format));
    with_impact(server, saved, checked, &|request| impact_on(server, &subject, request, settings))?;
    if !settings.is_empty() && !server.is_dry_run() {
        let body = settings.added_to(json!({})).to_string();
        server.ask("PUT", &subject::path(&name.subject(server)?), JSON, &body)?;
    }
    Ok(())
}

impl Decoding {
    /// The stored format with a new file and these flags.
    fn merged(&self, stored: Option<&Value>, file: Option<&Value>) -> Result<Value> {
        let is_kept =
            |stored: &&Value| file.is_none_or(|file| file["format"] == format::kind(stored));
        let mut format =
            stored.filter(is_kept).and_then(Value::as_object).cloned().unwrap_or_default();
        match file {
            Some(file) => replace_schema(&mut format, file),
            None if format.is_empty() => {
                bail!(wrong("give the Avro or Protobuf schema with -f FILE"))
            }
            None => {}
        }

        for (field, is_given) in
            [("imports", !self.import.is_empty()), ("earlier", !self.earlier.is_empty())]
        {
            if is_given {
                ensure!(
                    format.contains_key("avro"),
                    wrong("--import and --earlier apply only to Avro")
                );
                format.remove(field);
            }
        }
        let files = FormatFiles {
            imports: self.import.clone(),
            earlier: self.earlier.clone(),
            ..FormatFiles::default()
        };
        files.add_to(&mut format, Path::new("."))?;
        for (field, value) in [("message", &self.message), ("framing", &self.framing)] {
            format.extend(value.as_deref().map(|value| (field.to_owned(), value.into())));
        }
        Ok(format.into())
    }
}

/// Puts a file into a format. The previous Avro schema stays, because bodies can be read only with their writer's schema.
fn replace_schema(format: &mut Map<String, Value>, file: &Value) {
    let kind = text(&file["format"]);
    let previous = format.insert(kind.clone(), file["schema"].clone());
    if kind == "protobuf" {
        let imports =
            list(&file["imports"]).map(|import| (text(&import["name"]), import["schema"].clone()));
        let imports = Map::from_iter(imports);
        format.remove("imports");
        format.extend((!imports.is_empty()).then(|| ("imports".to_owned(), imports.into())));
        return;
    }

    let parsed = |schema: &Value| serde_json::from_str::<Value>(&text(schema)).ok();
    let before = format.remove("earlier").unwrap_or_default();
    let earlier =
        previous.iter().chain(list(&before)).filter(|old| parsed(old) != parsed(&file["schema"]));
    let earlier = Vec::from_iter(earlier.cloned());
    format.extend((!earlier.is_empty()).then(|| ("earlier".to_owned(), earlier.into())));
}

fn with_level(file: &Value, settings: &Settings) -> Value {
    let mut request = file.clone();
    request["compatibility"] = json!(settings.compatibility);
    request
}

fn ask(server: &Server, subject: &str, file: &Value, settings: &Settings) -> Result<Value> {
    let mut request = with_level(file, settings);
    request["subject"] = subject.into();
    impact::ask(server, &request)
}

/// The impact of a new version. People get it on standard error.
fn impact_on(server: &Server, subject: &str, file: &Value, settings: &Settings) -> Result<Value> {
    let answer = ask(server, subject, file, settings)?;
    if !matches!(server.out.format(), Format::Json | Format::Yaml) {
        impact::lines(&answer).iter().for_each(|line| notice(line));
    }
    Ok(answer)
}

/// Adds the impact of a file to the outcome of a dry run, which alone decides the exit status.
fn with_impact(
    server: &Server,
    outcome: Result<()>,
    file: Option<&Value>,
    find_impact: &dyn Fn(&Value) -> Result<Value>,
) -> Result<()> {
    let Some(file) = file.filter(|_| server.is_dry_run()) else { return outcome };
    let Err(error) = outcome else { return Ok(()) };
    if has_status(&error, &[400, 401, 403, 404]) {
        return Err(error);
    }

    let is_structured = matches!(server.out.format(), Format::Json | Format::Yaml);
    match (find_impact(file), error.downcast_ref::<DryRun>()) {
        (Ok(impact), Some(plan)) if is_structured => {
            let mut table = Table::new("changed message plan impact");
            table.row([false.into(), plan.to_string().into(), plan.details.clone().into(), impact]);
            return Ok(table.print(server.out.format(), &mut Printable(Stdout))?);
        }
        (Ok(impact), None) if is_structured && !impact.is_null() => {
            impact::lines(&impact).iter().for_each(|line| notice(line));
        }
        (Err(reason), Some(_)) => {
            notice(&format!("warning: cannot find the consumers of this schema: {reason}"))
        }
        _ => {}
    }
    Err(error)
}

/// A user who names a topic without `--topic` would get a schema that describes nothing.
fn note_topic(server: &Server, bus: &str, kind: &str) {
    let topic = kind.strip_suffix("-value").unwrap_or(kind);
    if bus == events::rule::DEFAULT_BUS
        && server.get(&format!("/v1/topics/{}", encoded(topic))).is_ok()
    {
        let of_topic = Name::Topic { topic: topic.to_owned(), tag: None };
        notice(&format!(
            "note: `{kind}` names an event type of the default bus; for the messages of the topic, write `{of_topic}` instead"
        ));
    }
}

/// A subject does not say which of its Protobuf messages a body without an id has.
fn note_several_messages(file: &Value, name: &Name) {
    if file["format"] != "protobuf" {
        return;
    }

    let mut fields = Map::new();
    replace_schema(&mut fields, file);
    let format = serde_json::from_value::<formats::Format>(fields.into()).ok();
    let mistake = format.and_then(|format| format.compile().err());
    if mistake.is_some_and(|mistake| mistake.field == "format.message") {
        notice(&format!(
            "note: the file has several messages; to decode bodies that have no schema id, run \
             `ferromq schema update {name} -f FILE --message NAME`"
        ));
    }
}
