//! A problem and its severity.

/// Severity, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Grade {
    /// Informational; the cluster is healthy.
    Note,
    /// A repair is running or needed; no data is at risk.
    Degraded,
    /// The next failure may lose data.
    AtRisk,
    /// Data cannot be read or written.
    Unavailable,
}

impl Grade {
    /// As released in JSON and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Note => "healthy",
            Self::Degraded => "mending",
            Self::AtRisk => "danger",
            Self::Unavailable => "out_of_reach",
        }
    }

    pub(super) fn of(self, kind: &'static str, text: impl Into<String>) -> Problem {
        Problem {
            grade: self,
            kind,
            text: text.into(),
            volume: None,
            node: None,
            disk: None,
            duty: None,
            subjects: Vec::new(),
        }
    }
}

/// One finding of the health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Its severity.
    pub grade: Grade,
    /// Stable identifier for programs.
    pub kind: &'static str,
    /// Description for the administrator, with the remedy.
    pub text: String,
    /// The volume that it is about, if any.
    pub volume: Option<String>,
    /// The node that it is about, if any.
    pub node: Option<u64>,
    /// The disk of that node that it is about, if any.
    pub disk: Option<u64>,
    /// The name of the background duty that fails, if any.
    pub duty: Option<String>,
    /// Names for the things that it sums up. A further one is news.
    pub subjects: Vec<String>,
}
