//! Compares the names of persons. An email address has no letter case; any other name may be an id that has one.

use std::borrow::Cow;

use crate::temporary::PERSON_PREFIX;

/// Whether two members of a role are the same user or person.
pub fn is_same(one: &str, other: &str) -> bool {
    normalized(one) == normalized(other)
}

/// Whether this is `sso:` with an email address.
pub(crate) fn is_address(name: &str) -> bool {
    name.starts_with(PERSON_PREFIX) && name.contains('@')
}

/// The form that all spellings of a name have in common.
pub(crate) fn normalized(name: &str) -> Cow<'_, str> {
    if is_address(name) && name.contains(char::is_uppercase) {
        Cow::Owned(lowercase(name))
    } else {
        Cow::Borrowed(name)
    }
}

/// Changes only the capitals that are the capital of their small letter. Unicode also maps the Kelvin sign to `k`,
/// which would give the owner of such an address the roles of another person.
pub(crate) fn lowercase(text: &str) -> String {
    let small = |capital: char| {
        let small = capital.to_lowercase().next();
        small.filter(|small| small.to_uppercase().eq([capital])).unwrap_or(capital)
    };
    text.chars().map(small).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_address_of_a_person_has_no_letter_case() {
        for (one, other, expected) in [
            ("sso:Ann.Lee@Example.com", "sso:ann.lee@EXAMPLE.COM", true),
            ("sso:Émile@example.com", "sso:émile@example.com", true),
            ("sso:\u{212a}im@example.com", "sso:kim@example.com", false),
            ("sso:İda@example.com", "sso:ida@example.com", false),
            ("sso:00uAb", "sso:00uaB", false),
            ("Ann@example.com", "ann@example.com", false),
        ] {
            assert_eq!(is_same(one, other), expected, "{one}");
        }
    }
}
