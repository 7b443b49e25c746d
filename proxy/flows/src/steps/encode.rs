//! The step `encode`, which writes the data in the format of a subject, with Confluent's prefix.

use events::event::{Data, DataForm, Event};

use crate::error::Failure;
use crate::field::{Checked, Field};
use crate::path::not_json;
use crate::services::{Encoding, Services};

const NAME_BYTES_MAX: usize = 1024;

pub(super) fn compile(field: &Field<'_>) -> Checked<Encoding> {
    field.only(&["subject", "version", "message"])?;
    let version = field.optional("version", |it| it.integer(1..=i32::MAX as u64))?;
    Ok(Encoding {
        subject: name(&field.required("subject")?)?,
        version: version.map(|it| it as u32),
        message: field.optional("message", name)?,
    })
}

fn name(field: &Field<'_>) -> Checked<String> {
    let text = field.string()?;
    if text.is_empty()
        || text.len() > NAME_BYTES_MAX
        || text.starts_with("$.")
        || text.contains("${")
    {
        return Err(field.error(format!(
            "must be a name of 1 to {NAME_BYTES_MAX} bytes that does not depend on the event"
        )));
    }
    Ok(text)
}

/// The result keeps its JSON, so that the conditions and parameters of targets can read the fields.
pub(super) async fn apply(
    encoding: &Encoding,
    event: &Event,
    services: &impl Services,
) -> Result<Event, Failure> {
    let json = match event.data_form() {
        DataForm::Json(json) => json.to_owned(),
        DataForm::Text(text) => json::quoted(text),
        DataForm::Bytes(_) => return Err(not_json("encode", event)),
        DataForm::None
            if event.kind.ends_with(".tombstone")
                || event.attribute("kafkatombstone").is_some() =>
        {
            return Ok(event.clone());
        }
        DataForm::None => return Err(Failure::new("the event has no data")),
    };
    let mut data = Data::from(services.encode(encoding, &json).await.map_err(Failure::new)?);
    data.set_decoded(Some(Ok(json)));
    let datacontenttype = Some("application/octet-stream".to_owned());
    Ok(Event { datacontenttype, dataschema: None, data: Some(data), ..event.clone() })
}
