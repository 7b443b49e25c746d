//! The value of a column.

use json::write_text;
pub(crate) use sqlite::value::Value;

pub(crate) fn object<'a>(members: impl Iterator<Item = (&'a str, &'a str)>) -> Value<'static> {
    let mut json = String::from("{");
    for (name, value) in members {
        if json.len() > 1 {
            json.push(',');
        }
        write_text(name, &mut json);
        json.push(':');
        write_text(value, &mut json);
    }
    json.push('}');
    Value::Text(json.into())
}
