//! The input and the output of each part of `scale`.

use std::path::PathBuf;

pub(super) struct Context {
    /// The holdfast binary.
    pub(super) binary: PathBuf,
    /// An empty directory, which is removed after the part.
    pub(super) dir: PathBuf,
    /// The test suite runs the part: sizes are small, and no target may depend on elapsed time.
    pub(super) small: bool,
}

impl Context {
    pub(super) fn size<T>(&self, small: T, full: T) -> T {
        if self.small { small } else { full }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Method {
    /// Counted or timed at the stated size.
    Measured,
    /// The real code ran against modeled disks, networks or clocks.
    Simulated,
    /// Calculated from a smaller size.
    Extrapolated,
}

pub(super) struct Row {
    pub(super) subject: String,
    pub(super) target: String,
    pub(super) measured: String,
    pub(super) method: Method,
    pub(super) met: bool,
}

impl Row {
    pub(super) const HEADER: [&str; 4] = ["Subject", "Target", "Result", "Method"];

    pub(super) fn new(
        subject: impl Into<String>,
        target: impl Into<String>,
        measured: impl Into<String>,
        method: Method,
        met: bool,
    ) -> Self {
        Self { subject: subject.into(), target: target.into(), measured: measured.into(), method, met }
    }

    pub(super) fn cells(self) -> [String; 4] {
        let method = match self.method {
            Method::Measured => "measured",
            Method::Simulated => "simulated",
            Method::Extrapolated => "extrapolated",
        };
        let result = if self.met { self.measured } else { format!("{} (**missed**)", self.measured) };
        [self.subject, self.target, result, method.to_owned()]
    }
}
