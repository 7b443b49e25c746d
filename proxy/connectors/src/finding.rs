//! The results of checking the server of a source or a target.

/// One problem that `flow test --connections` reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// What is wrong. It must not contain secrets.
    pub problem: String,
    /// The statement, command or line of configuration that solves the problem.
    pub fix: Option<String>,
    /// Whether the flow can run despite the problem.
    pub is_warning: bool,
}

impl Finding {
    pub fn error(problem: impl ToString) -> Self {
        Self { problem: problem.to_string(), fix: None, is_warning: false }
    }

    pub fn warning(problem: impl ToString) -> Self {
        Self { is_warning: true, ..Self::error(problem) }
    }

    pub fn fixed_by(self, fix: impl ToString) -> Self {
        Self { fix: Some(fix.to_string()), ..self }
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.fix {
            Some(fix) => write!(f, "{}; to fix this: {fix}", self.problem),
            None => f.write_str(&self.problem),
        }
    }
}
