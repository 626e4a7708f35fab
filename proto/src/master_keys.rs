//! Reports about master keys, as refusals and the cluster status word them.

use crate::security::MasterKeyReport;

impl MasterKeyReport {
    /// Completes "volume manager N ..." for a key that its source does not provide, or for any key.
    #[must_use]
    pub fn describe_lack(&self, master: Option<u64>) -> String {
        let lack = match master {
            Some(master) if self.held.contains(&master) => format!("has master key {master:016x} only in memory"),
            Some(master) => format!("lacks master key {master:016x}"),
            None => "has no master key".to_owned(),
        };
        let others: Vec<_> = self.provided.iter().map(|id| format!("{id:016x}")).collect();
        match others.is_empty() {
            true => format!("{lack} ({})", self.error),
            false => format!("{lack} (its key file or command provides a different key: {})", others.join(", ")),
        }
    }
}
