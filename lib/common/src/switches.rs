//! Environment variables by which tests change the behavior of the release binary. A process warns about each at its start.

/// One variable. Only this module can define one.
#[derive(Clone, Copy, Debug)]
pub struct Switch {
    /// The name of the variable.
    pub name: &'static str,
    effect: &'static str,
}

/// A feature level. One build then stands for two in a test of upgrades.
pub const FEATURE_LEVEL: Switch =
    Switch { name: "HOLDFAST_FEATURE_LEVEL", effect: "metanodes report a lower feature level" };
/// FUSE capabilities, separated by commas. It imitates older kernels.
pub const FUSE_DISABLE: Switch =
    Switch { name: "HOLDFAST_FUSE_DISABLE", effect: "mounts ignore capabilities of the kernel" };
/// The length of a day in lifecycle rules.
pub const S3_DAY: Switch = Switch { name: "HOLDFAST_S3_DAY", effect: "S3 lifecycle rules may delete objects early" };
/// A directory, in which each process keeps a file.
pub const SERIAL_TIMES: Switch =
    Switch { name: "HOLDFAST_SERIAL_TIMES", effect: "locks are timed, which slows every request" };
/// Any value.
pub const SHORT_TIMERS: Switch =
    Switch { name: "HOLDFAST_SHORT_TIMERS", effect: "metanodes repack and delete chunks early" };

const ALL: [Switch; 5] = [FEATURE_LEVEL, FUSE_DISABLE, S3_DAY, SERIAL_TIMES, SHORT_TIMERS];

impl Switch {
    /// The value, unless the variable is unset or empty.
    #[must_use]
    pub fn value(self) -> Option<String> {
        std::env::var(self.name).ok().filter(|value| !value.is_empty())
    }
}

/// A warning for each switch that is set.
pub fn warnings() -> impl Iterator<Item = String> {
    let set = ALL.into_iter().filter(|switch| switch.value().is_some());
    set.map(|Switch { name, effect }| format!("the test switch {name} is set: {effect}; unset it in production"))
}
