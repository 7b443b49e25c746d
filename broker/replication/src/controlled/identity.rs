//! The id of a broker in its group: given by the controllers once, and kept in its store.

use std::path::{Path, PathBuf};
use std::{fs, io};

use machine::atomic_file::write_atomically;
use protocol::header::controller::{ApplyBrokerId, GetNextBrokerId};
use protocol::reply::ReplyCode;
use remoting::blocking::in_place;
use remoting::clock;
use remoting::pool::Failed;
use store::Epochs;
use tracing::{info, warn};

use super::links::{AGREEMENT, ANSWER, BEAT, Links, Settings, lists, refused_with};

/// `CLUSTER#GROUP#ID`, as in a stock broker.
const IDENTITY: &str = "brokerIdentity";
/// `CLUSTER#GROUP#ID#CODE` while the broker asks for the id, as in a stock broker.
const ASKED: &str = "brokerIdentity-temp";
/// The same after the id was given.
const GIVEN: &str = "brokerIdentity-code";

impl Links {
    /// Whether the group is known without this id. Controllers that do not know the group may have lost all they knew,
    /// also who has every message: then nobody may come as a new one.
    pub(super) async fn have_forgotten(&mut self, id: i64) -> bool {
        self.replicas().await.is_some_and(|group| !lists(&group, id))
    }

    /// Makes [`Links::identify`] obtain a new id.
    pub(super) fn forget_identity(&mut self) -> io::Result<()> {
        self.check_code = None;
        fs::remove_file(self.settings.root.join(IDENTITY))
    }

    /// Keeps the code under which the controllers know this id.
    pub(super) fn keep_check_code(&mut self, id: i64, code: &str) -> io::Result<()> {
        let Settings { cluster, group, root, .. } = &self.settings;
        let text = format!("{cluster}#{group}#{id}#{code}");
        in_place(|| write_atomically(&root.join(GIVEN), text.as_bytes()))?;
        self.check_code = Some(code.to_owned());
        Ok(())
    }

    pub(super) async fn identify(&mut self) -> i64 {
        loop {
            match self.try_identify().await {
                Ok(id) => return id,
                Err(error) => warn!(%error, "cannot obtain a broker id yet; retrying"),
            }
            tokio::time::sleep(BEAT).await;
        }
    }

    async fn try_identify(&mut self) -> Result<i64, NoIdentity> {
        let Settings { cluster, group, address, root, .. } = self.settings.clone();
        let identity = root.join(IDENTITY);
        let wanted = format!("{cluster}#{group}#");
        if let Some(text) = read(&identity)? {
            let id = text.trim().strip_prefix(&wanted).and_then(|id| id.parse().ok());
            let given = read_with_code(&root.join(GIVEN), &wanted)?;
            self.check_code = given.filter(|given| Some(given.0) == id).map(|given| given.1);
            return id.ok_or(NoIdentity::Other { path: identity, text, wanted });
        }
        // What was asked for is written down first: whoever asks again with the same code gets the same id.
        let asked = root.join(ASKED);
        let before = read_with_code(&asked, &wanted)?;
        let cluster_name = Some(cluster);
        let broker_name = Some(group);
        let (id, code) = match before {
            Some(before) => before,
            None => {
                let next = GetNextBrokerId {
                    cluster_name: cluster_name.clone(),
                    broker_name: broker_name.clone(),
                };
                let (next, _) = self.ask(&next, Vec::new(), ANSWER).await?;
                let id = next.next_broker_id.unwrap_or(1);
                let code = format!("{address};{}", clock::now_ms());
                in_place(|| write_atomically(&asked, format!("{wanted}{id}#{code}").as_bytes()))?;
                (id, code)
            }
        };
        let apply = ApplyBrokerId {
            cluster_name,
            broker_name,
            applied_broker_id: Some(id),
            register_check_code: Some(code.clone()),
        };
        match self.ask(&apply, Vec::new(), AGREEMENT).await {
            Ok(_) => {}
            Err(error) => {
                // Another was quicker: ask for the next.
                if refused_with(&error, ReplyCode::ControllerBrokerIdInvalid) {
                    fs::remove_file(&asked)?;
                }
                return Err(error.into());
            }
        }
        // The log's epochs come from fixed roles or from an earlier registration. They would pass for these controllers'.
        in_place(|| Epochs::discard(&root))?;
        self.keep_check_code(id, &code)?;
        in_place(|| write_atomically(&identity, format!("{wanted}{id}").as_bytes()))?;
        fs::remove_file(&asked)?;
        info!(id, "obtained a broker id from the controller");
        Ok(id)
    }
}

/// Why a broker does not know its id.
#[derive(Debug, thiserror::Error)]
enum NoIdentity {
    #[error("the controller did not assign a broker id: {0}")]
    Controller(#[from] Failed),
    #[error("cannot save the broker id: {0}")]
    Io(#[from] io::Error),
    #[error("{} contains `{text}`, but the configuration requires `{wanted}…`; correct the file or the configuration", .path.display())]
    Other { path: PathBuf, text: String, wanted: String },
}

fn read_with_code(path: &Path, prefix: &str) -> io::Result<Option<(i64, String)>> {
    Ok(read(path)?.and_then(|text| {
        let (id, code) = text.trim().strip_prefix(prefix)?.split_once('#')?;
        Some((id.parse().ok()?, code.to_owned()))
    }))
}

fn read(path: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
