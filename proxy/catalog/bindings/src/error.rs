//! The limits of the generator, and the errors that it returns.

/// Limit (Code bindings): Event types in one request.
///
/// Java limits the size of the initializer that creates their constants.
pub const TYPES_MAX: usize = 200;
/// Limit (Code bindings): Generated types in one request. Records, enumerations and unions count.
pub const DEFINITIONS_MAX: usize = 5000;
/// The work for one request, in bytes of copied text. It also bounds the size of the code.
const WORK_MAX: usize = 16 * 1024 * 1024;
/// The work that one visit of a subschema counts as.
pub(crate) const VISIT: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("`types` has {0} event types; name from 1 to {TYPES_MAX}")]
    TypeCount(usize),
    #[error("`package` is invalid: {0}")]
    Package(&'static str),
    #[error("the schema of `{kind}` cannot be read: {reason}")]
    Schema { kind: String, reason: String },
    #[error(
        "the code would define more than {DEFINITIONS_MAX} types; request fewer event types, or simplify their schemas"
    )]
    TooManyDefinitions,
    #[error(
        "the schemas expand to too much code; request fewer event types, or use fewer combinations of `allOf`, \
         `anyOf` and `oneOf`"
    )]
    TooMuchWork,
}

/// Counts the work for one request. A small schema can describe exponentially many combinations.
#[derive(Debug, Default)]
pub(crate) struct Budget(usize);

impl Budget {
    pub(crate) fn spend(&mut self, work: usize) -> Result<(), Error> {
        self.0 = self.0.saturating_add(work);
        if self.0 > WORK_MAX { Err(Error::TooMuchWork) } else { Ok(()) }
    }
}
