//! Request codes that are exempt from authentication or from authorization.

use std::sync::Arc;

/// The value of `authenticationWhitelist` or `authorizationWhitelist`. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Whitelist(Arc<[i32]>);

impl Whitelist {
    /// The key of the codes that need no signature.
    pub const AUTHENTICATION: &str = "authenticationWhitelist";
    /// The key of the codes that every user may send.
    pub const AUTHORIZATION: &str = "authorizationWhitelist";

    /// Reads codes between commas. What is no number exempts nothing.
    pub fn read(text: &str) -> Self {
        Self(text.split(',').filter_map(|code| code.trim().parse().ok()).collect())
    }

    pub fn has(&self, code: i32) -> bool {
        self.0.contains(&code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_are_exempt() {
        let list = Whitelist::read("105, 34 ,all,");
        assert_eq!([105, 34, 0, 10].map(|code| list.has(code)), [true, true, false, false]);
        assert_eq!(Whitelist::read("null"), Whitelist::default());
    }
}
