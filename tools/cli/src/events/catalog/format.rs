//! Prints, saves and deletes the Protobuf and Avro formats of types and channels. The hidden `catalog format` does no more.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use crate::events::change;
use crate::events::format_files::FormatFiles;
use crate::events::print::{list, say_lines, text};
use crate::events::server::{JSON, Server, encoded, has_status};
use crate::failure::Failure;
use crate::terminal::notice;

const PATH: &str = "/v1/catalog/formats";

#[derive(Debug, Clone, Subcommand)]
pub(super) enum FormatCommand {
    /// List the types and channels that have a format.
    #[command(visible_alias = "ls")]
    List,
    /// Print the schema of a format.
    Show(Place),
    /// Decode the messages of a type or a channel with a .proto or .avsc file.
    Update(Box<UpdateArgs>),
    /// Stop decoding. The rest of the declaration stays.
    Delete(Place),
}

/// A channel or one of its types, whose declaration can have a format.
#[derive(Debug, Clone, Args)]
pub(in crate::events) struct Place {
    /// A topic or bus, as `topic:NAME`, `bus:NAME` or only the name of its topic.
    pub(in crate::events) channel: String,
    /// The event type or the tag; `""` stands for messages without a tag [default: the whole channel]
    pub(in crate::events) r#type: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(super) struct UpdateArgs {
    #[command(flatten)]
    place: Place,
    /// A Protobuf file whose name ends in .proto, or an Avro schema whose name ends in .avsc or .json.
    #[arg(short, long)]
    file: PathBuf,
    /// The Protobuf message of the bodies, if the file has several.
    #[arg(long, value_name = "NAME")]
    message: Option<String>,
    /// A folder with imported .proto files. The file's folder and the current folder are searched too. Can be repeated.
    #[arg(long, short_alias = 'I', value_name = "FOLDER")]
    import_path: Vec<PathBuf>,
    /// An Avro schema that defines named types which the file uses. Can be repeated.
    #[arg(long, value_name = "FILE")]
    import: Vec<PathBuf>,
    /// An earlier Avro schema that stored messages were written with. Can be repeated, newest first.
    #[arg(long, value_name = "FILE")]
    earlier: Vec<PathBuf>,
    /// Whether the bodies have a prefix [default: auto]
    #[arg(long, value_parser = ["auto", "none", "confluent"])]
    framing: Option<String>,
}

impl Place {
    fn channel(&self) -> String {
        super::requests::channel(&self.channel)
    }

    fn name(&self) -> String {
        let name = self.r#type.as_ref().map(|it| format!("/{it}")).unwrap_or_default();
        format!("`{}{name}`", self.channel())
    }

    /// A schema may precede its channel, but the name may also be misspelled.
    pub(in crate::events) fn note_missing_channel(&self, server: &Server, noun: &str) {
        let channel = self.channel();
        let (kind, name) = channel.split_once(':').unwrap_or_default();
        let path =
            format!("/v1/{}/{}", if kind == "bus" { "buses" } else { "topics" }, encoded(name));
        if server.get(&path).is_err_and(|error| has_status(&error, &[404])) {
            notice(&format!(
                "note: `{channel}` does not exist; the {noun} applies once it is created"
            ));
        }
    }

    pub(in crate::events) fn stored(&self, server: &Server) -> Result<Option<Value>> {
        let all = server.get(PATH)?;
        let key = (json!(self.channel()), json!(self.r#type));
        let found = list(&all["items"]).find(|it| it["channel"] == key.0 && it["type"] == key.1);
        Ok(found.map(|it| it["format"].clone()))
    }
}

pub(super) fn run(server: &Server, command: &FormatCommand) -> Result<()> {
    match command {
        FormatCommand::List => {
            let head = ["CHANNEL", "TYPE", "FORMAT", "MESSAGE", "FRAMING"];
            crate::events::named::table(server, head, &server.get(PATH)?["items"], row)
        }
        FormatCommand::Show(place) => {
            let none = || Failure::NotFound(format!("{} has no format of its own", place.name()));
            print(server, &place.stored(server)?.ok_or_else(none)?)
        }
        FormatCommand::Update(args) => save(server, &args.place, &read(args)?.into()),
        FormatCommand::Delete(place) => delete(server, place),
    }
}

pub(in crate::events) fn print(server: &Server, format: &Value) -> Result<()> {
    let schema = text(&format[kind(format)]).replace("\r\n", "\n");
    server.out.tell(format, || say_lines(schema.trim_end()))
}

pub(in crate::events) fn save(server: &Server, place: &Place, format: &Value) -> Result<()> {
    let body =
        json!({"channel": place.channel(), "type": place.r#type, "format": format}).to_string();
    let kept = avro_schemas(format);
    let before = avro_schemas(&place.stored(server)?.unwrap_or_default());
    if before.iter().any(|it| !kept.contains(it)) {
        server.validate("PUT", PATH, JSON, &body)?;
        server.confirm(&format!(
            "remove an Avro schema of {} (messages that were written with it need its file in --earlier)",
            place.name()
        ))?;
    }
    place.note_missing_channel(server, "format");
    let action = format!("set the format of {}", place.name());
    let saved = change::send(server, "PUT", PATH, &body, &action)?;
    server.out.tell(&saved, || say_lines(&action))
}

pub(in crate::events) fn delete(server: &Server, place: &Place) -> Result<()> {
    let only = super::requests::parameter("type", place.r#type.as_deref());
    let path = format!("{PATH}?channel={}{only}", encoded(&place.channel()));
    let name = place.name();
    server.validate("DELETE", &path, JSON, "")?;
    server.confirm(&format!(
        "discard the format of {name}, and stop decoding its messages with it"
    ))?;
    change::send(server, "DELETE", &path, "", &format!("delete the format of {name}"))?;
    server.out.deleted(&format!("deleted the format of {name}"))
}

/// `protobuf` or `avro`.
pub(in crate::events) fn kind(format: &Value) -> &'static str {
    ["protobuf", "avro"].into_iter().find(|it| format[it].is_string()).unwrap_or_default()
}

/// The current and the earlier Avro schemas of a format, parsed so that their layout does not count.
fn avro_schemas(format: &Value) -> Vec<Value> {
    let texts = list(&format["earlier"]).chain([&format["avro"]]);
    texts.filter_map(|it| serde_json::from_str(it.as_str()?).ok()).collect()
}

fn row(it: &Value) -> [String; 5] {
    let name = match it["type"].as_str() {
        None => "(all)",
        Some("") => "(no tag)",
        Some(name) => name,
    };
    let format = &it["format"];
    let channel = text(&it["channel"]);
    let framing = format["framing"].as_str().unwrap_or("auto");
    [channel, name.into(), kind(format).into(), text(&format["message"]), framing.into()]
}

fn read(args: &UpdateArgs) -> Result<Map<String, Value>> {
    let UpdateArgs { file, message, import_path, import, earlier, framing, .. } = args.clone();
    let mut files =
        FormatFiles { import_paths: import_path, imports: import, earlier, ..Default::default() };
    match file.extension().unwrap_or_default().to_string_lossy().to_lowercase().as_str() {
        "proto" => files.protobuf = Some(file),
        "avsc" | "json" => files.avro = Some(file),
        _ => {
            let reason = "the name of --file must end in .proto, .avsc or .json";
            return Err(Failure::Wrong(reason.to_owned()).into());
        }
    }
    let given = [("message", message), ("framing", framing)].into_iter();
    let mut format = given.filter_map(|(key, it)| Some((key.to_owned(), it?.into()))).collect();
    files.add_to(&mut format, Path::new(".")).map(|()| format)
}
