//! Appends events to files in the proxy's `eventFileDirectory`.

use std::path::PathBuf;
use std::sync::Arc;

use events::rule::{Invalid, check_name};
use futures_util::future::BoxFuture;
use tokio::io::AsyncWriteExt as _;

use crate::connector::Connector;
use crate::parameter::Parameter;
use crate::sink::{Delivery, Outgoing, Receipt, Sink, SinkError};
use crate::target::CompiledTarget;

pub(super) const CONNECTOR: Connector = Connector {
    name: "file",
    title: "File",
    help: "Appends one line for each event to a file on the proxy.",
    parameters: &[
        Parameter::new("path", "A file name in the proxy's `eventFileDirectory`.")
            .required()
            .checked(check_file_name)
            .splitting(),
        Parameter::new("body", "The line. The default is the event as JSON."),
    ],
    permissions: |_| None,
    open: |target, context| match context.file_directory.clone() {
        Some(directory) => Ok(Box::new(FileSink { target, directory })),
        None => Err(Invalid::new(
            "type",
            "file targets are disabled on this proxy; set `eventFileDirectory` to enable them",
        )),
    },
    ..Connector::DEFAULT
};

struct FileSink {
    target: Arc<CompiledTarget>,
    directory: PathBuf,
}

impl Sink for FileSink {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            let name = self.target.required("path", &*self.target.outgoing(&batch[0])?)?;
            check_file_name(&name).map_err(SinkError::permanent)?;
            let lines = self.target.lines(batch)?;
            let failed = |error| SinkError::retryable(format!("cannot write `{name}`: {error}"));
            self.append(&name, &lines).await.map_err(failed)?;
            Ok(Receipt::default())
        })
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let name = self.target.required("path", &*self.target.outgoing(delivery)?)?;
        check_file_name(&name).map_err(SinkError::permanent)?;
        let body = self.target.lines(&[*delivery])?.into();
        Ok(Outgoing { head: format!("file {name}"), headers: Vec::new(), body })
    }
}

impl FileSink {
    async fn append(&self, name: &str, lines: &[u8]) -> std::io::Result<()> {
        tokio::fs::create_dir_all(&self.directory).await?;
        let mut options = tokio::fs::OpenOptions::new();
        let mut file = options.create(true).append(true).open(self.directory.join(name)).await?;
        file.write_all(lines).await?;
        file.flush().await
    }
}

/// Accepts only plain file names, so that a target cannot write outside the directory.
fn check_file_name(name: &str) -> Result<(), String> {
    let reason = match check_name("path", name) {
        Err(invalid) => invalid.reason,
        Ok(()) if name.starts_with('.') => "the name must not begin with a dot".to_owned(),
        Ok(()) => return Ok(()),
    };
    Err(format!("`{name}` is not a valid file name in `eventFileDirectory`: {reason}"))
}
