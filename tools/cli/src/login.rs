//! `ferromq context login` and `logout`, which keep a temporary key pair in a context.

use std::io::{Read as _, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use auth::temporary::is_of_person;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::Contexts;
use crate::events::server::{JSON, Server, has_status, read};
use crate::printable::one_line;
use crate::target::{Encryption, Target};
use crate::terminal::{notice, require_confirmation};

const TOKEN_BYTES_MAX: u64 = 32 * 1024;
const NO_CONTEXT: &str = "the keys are saved in a context that names a proxy; run `ferromq context create NAME \
                          --namesrv HOST:PORT --proxy HOST:PORT`, or add --print";

#[derive(Debug, clap::Args)]
pub struct Login {
    /// Context that gets the keys [default: the current context]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Proxy (host:port) to sign in at [default: the context's proxy]
    #[arg(long, requires = "print")]
    proxy: Option<String>,
    /// Use the provider's token in this file instead of a browser; `-` reads standard input
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Print the keys as environment variables instead of saving them
    #[arg(long)]
    print: bool,
    /// Do not ask for confirmation before replacing the permanent keys of the context
    #[arg(short, long)]
    yes: bool,
    /// Show which keys would be replaced, without signing in
    #[arg(long, conflicts_with = "print")]
    dry_run: bool,
    #[command(flatten)]
    encryption: Encryption,
}

#[derive(Debug, clap::Args)]
pub struct Logout {
    /// Context whose keys are removed [default: the current context]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Keys {
    access_key: String,
    secret_key: String,
    user: String,
    roles: Vec<String>,
    expires_ms: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Device {
    device_code: String,
    user_code: String,
    url: String,
    interval_seconds: u64,
    expires_seconds: u64,
}

pub async fn login(args: Login, out: &mut dyn Write) -> Result<()> {
    let mut name = args.context;
    if !args.print {
        let contexts = Contexts::load()?;
        name = name.or_else(|| contexts.current.clone());
        let context = contexts.find(name.as_deref())?.filter(|it| it.proxy.is_some());
        let user = context.context(NO_CONTEXT)?.access_key.as_ref();
        let user = user.filter(|it| !is_of_person(it));
        if args.dry_run {
            let replaced = user.map(|it| format!(", replacing the secret key of the user {it}"));
            let name = name.unwrap_or_default();
            let replaced = replaced.unwrap_or_default();
            notice(&one_line(&format!(
                "would save temporary keys in the context {name}{replaced}"
            )));
            return Ok(());
        }
        if let Some(user) = user.filter(|_| !args.yes) {
            require_confirmation(&format!("replace the saved secret key of the user {user}"))?;
        }
    }
    let Login { proxy, encryption, .. } = args;
    let target = Target { proxy, context: name.clone(), encryption, ..Target::default() };
    let server = Server::with_target(target);
    let Keys { access_key, secret_key, user, roles, expires_ms } = read(&match args.token_file {
        Some(path) => exchange(&server, &json!({"token": token(&path)?}))?,
        None => with_browser(&server).await?,
    })?;
    // A shell evaluates the printed keys.
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "~-_".contains(it);
    ensure!(
        access_key.chars().chain(secret_key.chars()).all(is_plain),
        "the proxy sent malformed keys"
    );
    if args.print {
        writeln!(out, "FERROMQ_ACCESS_KEY={access_key}\nFERROMQ_SECRET_KEY={secret_key}")?;
    } else {
        save(name, Some((access_key, secret_key)))?;
    }
    let until = jiff::Timestamp::from_second(expires_ms / 1000)?;
    notice(&one_line(&format!("signed in as {user} until {until}; roles: {}", roles.join(", "))));
    Ok(())
}

pub fn logout(Logout { context }: Logout) -> Result<()> {
    let key = Contexts::load()?.find(context.as_deref())?.and_then(|it| it.access_key.clone());
    if key.is_some_and(|it| is_of_person(&it)) {
        let server = Server::with_target(Target { context: context.clone(), ..Target::default() });
        let ended = server.ask("DELETE", "/v1/sign-in", JSON, "");
        save(context, None)?;
        ended.context(
            "removed the temporary keys from the context, but cannot end them, so a copy works until they expire",
        )?;
        notice("ended the temporary keys, and removed them from the context");
    } else {
        notice("the context has no temporary keys, so nothing was changed");
    }
    Ok(())
}

/// Reads the contexts again, because a sign-in can take minutes.
fn save(name: Option<String>, keys: Option<(String, String)>) -> Result<()> {
    let mut all = Contexts::load()?;
    let name = name.or_else(|| all.current.clone()).unwrap_or_default();
    let context = all.contexts.get_mut(&name).context(NO_CONTEXT)?;
    (context.access_key, context.secret_key) = keys.unzip();
    Ok(all.save()?)
}

fn exchange(server: &Server, proof: &Value) -> Result<Value> {
    server.ask("POST", "/v1/credentials", JSON, &proof.to_string())
}

fn token(path: &Path) -> Result<String> {
    let mut content = Vec::new();
    let limit = TOKEN_BYTES_MAX + 1;
    let bytes = match path == Path::new("-") {
        true => std::io::stdin().take(limit).read_to_end(&mut content),
        false => std::fs::File::open(path).and_then(|it| it.take(limit).read_to_end(&mut content)),
    };
    let bytes = bytes.with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(
        bytes as u64 <= TOKEN_BYTES_MAX,
        "--token-file must contain one token of at most {TOKEN_BYTES_MAX} bytes"
    );
    let text = protocol::text::decode(&content);
    Ok(text.with_context(|| format!("cannot read {}", path.display()))?.trim().to_owned())
}

/// Runs the device flow of RFC 8628 through the proxy.
async fn with_browser(server: &Server) -> Result<Value> {
    let device: Device = read(&server.ask("POST", "/v1/sign-in/device", JSON, "")?)?;
    notice(&one_line(&format!(
        "open {} in a browser, and confirm the code {}",
        device.url, device.user_code
    )));
    let mut pause = device.interval_seconds.clamp(1, 60);
    let mut waited = 0;
    while waited < device.expires_seconds {
        tokio::time::sleep(Duration::from_secs(pause)).await;
        waited += pause;
        match exchange(server, &json!({"deviceCode": device.device_code})) {
            Err(error) if has_status(&error, &[409]) => {}
            Err(error) if has_status(&error, &[429]) => pause += 5,
            Err(error) if has_status(&error, &[503]) => notice(&format!("{error}; trying again")),
            result => return result,
        }
    }
    bail!("the code has expired; run `ferromq context login` again")
}
