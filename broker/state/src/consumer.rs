//! The identity of the consumer behind a request.

use protocol::broadcast::NAME_BYTES_MAX;

/// A client id and a user. Each is empty if it is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Consumer {
    pub client: Box<str>,
    pub user: Box<str>,
}

impl Consumer {
    /// Long names are shortened as in the reports of proxies.
    pub fn new(client: &str, user: Option<&str>) -> Self {
        let shortened = |text: &str| text[..text.floor_char_boundary(NAME_BYTES_MAX)].into();
        Self { client: shortened(client), user: shortened(user.unwrap_or_default()) }
    }
}
