//! Mutual authentication of master and follower, before either sends anything about its log.
//!
//! Each seals what the other has just thought of, with the credentials that both were given.

use auth::{Credentials, Secret, is_sealed};

use crate::frame::Frame;

/// Who may follow.
#[derive(Clone, Debug)]
pub enum Entry {
    Anybody,
    /// Nobody can prove anything, since there are no credentials.
    Nobody,
    With(Credentials),
    /// Who has credentials proves it; who has none yet follows all the same.
    WithOrWithout(Credentials),
}

/// Something that was never asked before.
pub(crate) fn question() -> Option<String> {
    Some(Secret::random()?.reveal().to_owned())
}

/// The answer to `question`, with another question in it.
pub(crate) fn answer(
    credentials: &Credentials,
    side: Side,
    question: &str,
    in_turn: &str,
) -> Option<Frame> {
    let sealed = credentials.seal(&side.about(question), &Secret::new(in_turn)).ok()?;
    Some(Frame::Proof(sealed))
}

/// What an answer to `question` asks in turn; nothing where whoever gave it does not know the credentials.
pub(crate) fn check(
    credentials: &Credentials,
    side: Side,
    question: &str,
    answer: &str,
) -> Option<String> {
    // What is in clear proves nothing.
    let sealed = Some(answer).filter(|answer| is_sealed(answer))?;
    let opened = credentials.open(&side.about(question), sealed).ok()?;
    Some(opened.reveal().to_owned())
}

/// Who gives an answer: that of one side is no answer of the other.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Side {
    Master,
    Follower,
}

impl Side {
    fn about(self, question: &str) -> String {
        format!("{self:?} {question}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_who_knows_the_credentials_answers_and_only_this_question() {
        let [ours, others] = ["one", "two"].map(|secret| Credentials::new("brokers", secret));
        let given = |credentials, side| match answer(credentials, side, "q", "next").unwrap() {
            Frame::Proof(text) => text,
            other => panic!("{other:?}"),
        };
        let good = given(&ours, Side::Follower);
        assert_eq!(check(&ours, Side::Follower, "q", &good).as_deref(), Some("next"));
        assert_eq!(check(&ours, Side::Follower, "another", &good), None);
        assert_eq!(check(&ours, Side::Master, "q", &good), None);
        assert_eq!(check(&ours, Side::Follower, "q", &given(&others, Side::Follower)), None);
        assert_eq!(check(&ours, Side::Follower, "q", "next"), None);
        assert_ne!(question(), question());
    }
}
