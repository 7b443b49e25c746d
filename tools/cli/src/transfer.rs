//! `ferromq export`, which writes a cluster's configuration to one file for `ferromq apply`.

use std::io::Write;
use std::path::PathBuf;

use admin::names::candidates;
use admin::setup::Setup;
use admin::text::counted;
use admin::{Admin, Partial};

use crate::events::server::Server;
use crate::failure::Failure;
use crate::manage::common::Common;
use crate::output::Format;
use crate::resources::entry::Lists;
use crate::resources::kind::Form;
use crate::resources::snapshot::Snapshot;
use crate::resources::stored;
use crate::terminal::notice;

/// Write the topics, groups, users, schemas, event rules, flows, mirrors and declarations of a cluster to one file.
#[derive(Debug, clap::Args)]
pub struct Export {
    /// File to write: YAML, or JSON if its name ends in .json or with `-o json` [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Write YAML, whatever the name of the file is
    #[arg(long)]
    manifest: bool,
    /// Leave out event buses, destinations, rules, archives, flows, mirrors, webhook sources and declarations
    #[arg(long)]
    no_events: bool,
    #[command(flatten)]
    common: Common,
}

impl Export {
    /// Whether the name of the file asks for this format.
    fn has_ending(&self, ending: &str) -> bool {
        let own = self.out.as_ref().and_then(|file| file.extension());
        !self.manifest && own.is_some_and(|own| own.eq_ignore_ascii_case(ending))
    }
}

pub async fn export(args: Export, out: &mut dyn Write) -> anyhow::Result<()> {
    let reason = "an export is YAML; end the name of the file in .yaml";
    anyhow::ensure!(!args.has_ending("toml"), Failure::Wrong(reason.to_owned()));

    let admin = Server::brokers(&args.common.target)?;
    let setup = with_kafka_names(&admin, load(&admin).await?).await;
    if !setup.users.is_empty() {
        notice(
            "the file lacks the passwords of users; another cluster needs `ferromq user create`",
        );
    }
    let mut snapshot = Snapshot { setup, ..Snapshot::default() };
    if !args.no_events {
        snapshot.events = load_events(&admin, &args.common).await?;
    }

    let manifest = snapshot.manifest()?;
    let text = match args.common.output == Format::Json || args.has_ending("json") {
        true => json::indented(&manifest.to_json()) + "\n",
        false => json::yaml::write(&manifest),
    };
    match &args.out {
        Some(file) if args.common.dry_run => {
            let action = format!("would write {} bytes to {}", text.len(), file.display());
            args.common.output.print_change(
                false,
                &format!("dry run, nothing was changed: {action}"),
                out,
            )?;
        }
        Some(file) => std::fs::write(file, text)
            .map_err(|error| Failure::Wrong(format!("{}: {error}", file.display())))?,
        None => out.write_all(text.as_bytes())?,
    }
    Ok(())
}

async fn with_kafka_names(admin: &Admin, setup: Setup) -> Setup {
    let all = setup.topics.keys().chain(setup.groups.keys());
    let stored = all.flat_map(|name| candidates(name)).map(str::to_owned).collect();
    let kafka_names = Box::pin(admin.cluster().kafka_names_of(&stored)).await;
    setup.with_kafka_names(&kafka_names)
}

/// Reads the event definitions. If no proxy is named and none of the cluster's can be used, it warns instead.
async fn load_events(admin: &Admin, common: &Common) -> anyhow::Result<Lists> {
    if let Some(named) = Server::of(&common.target)? {
        return export_events(&named);
    }
    if admin.cluster().route_if_any(protocol::name::EVENT_RULES_TOPIC).await?.is_none() {
        return Ok(Lists::default());
    }
    let reason = match Server::discovered(admin, &common.target).await? {
        None => "no proxy of the cluster can be reached".to_owned(),
        Some(proxy) => match export_events(&proxy) {
            Ok(events) => return Ok(events),
            Err(error) => format!("{error:#}"),
        },
    };
    notice(&format!(
        "warning: THE EXPORT IS INCOMPLETE: event buses, rules and flows are not exported ({reason}); \
         add --proxy HOST:PORT to include them, or --no-events to leave them out"
    ));
    Ok(Lists::default())
}

fn export_events(proxy: &Server) -> anyhow::Result<Lists> {
    let events = stored::load(proxy, &|kind| kind.form != Form::Absent)?;
    let is_refused = |list: &&str| {
        proxy
            .get(&format!("/v1/{list}"))
            .is_err_and(|error| crate::events::server::has_status(&error, &[403]))
    };
    let lists = ["buses", "destinations", "flows?status=false", "mirrors?status=false"];
    if lists.iter().any(is_refused) {
        notice("the file has only the resources that your user may see");
    }
    // An export needs no permission for connections.
    let connections = stored::load(proxy, &|kind| kind.name == "connection");
    let masked = events.of("webhooks").filter(|(_, it)| it.has_masked_secret());
    for (count, noun, remark) in [
        (connections.unwrap_or_default().of("connections").count(), "connection", "is left out"),
        (masked.count(), "webhook source", "has masks in their place"),
    ] {
        if count > 0 {
            let parent = if noun == "connection" { "connector" } else { "event" };
            notice(&format!(
                "the file lacks the secrets of {}, and each such {noun} {remark}; this cluster keeps the secrets, and \
                 another cluster needs `ferromq {parent} {} create`",
                counted(count, noun),
                noun.trim_end_matches(" source")
            ));
        }
    }
    Ok(events)
}

/// Reads the topics, groups and users of a cluster, and warns about the parts that are missing.
pub(crate) async fn load(admin: &Admin) -> Result<Setup, admin::Error> {
    let Partial { value, warnings, .. } = admin.export().await?;
    for warning in &warnings {
        notice(warning);
    }
    Ok(value)
}
