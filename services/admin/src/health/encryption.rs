//! Master keys that encrypted volumes and stores need, and that volume managers lack. Pure.

use holdfast_proto::security::{Encryption, MasterKeyUse};

use super::problem::{Grade, Problem};
use crate::text::counted;

/// The problems with master keys.
pub fn key_problems(encryption: &Encryption) -> Vec<Problem> {
    let unfinished = (encryption.used.len() > 1)
        .then(|| Grade::Note.of("key_rotation", "a master key rotation is unfinished; run 'holdfast key rotate'"));
    encryption.used.iter().flat_map(|used| of_key(encryption, *used)).chain(unfinished).collect()
}

fn of_key(encryption: &Encryption, MasterKeyUse { master, volumes_count, stores_count }: MasterKeyUse) -> Vec<Problem> {
    let reports = || encryption.volmgrs.iter().filter_map(|holder| Some((holder.node, holder.report.as_ref()?)));
    let (volumes, stores) = (counted(volumes_count, "encrypted volume"), counted(stores_count, "store"));
    let (volumes, verb) = match (volumes_count, stores_count) {
        (_, 0) => (volumes, "mounted"),
        (0, _) => (stores, "used"),
        _ => (format!("{volumes} and {stores}"), "used"),
    };
    let (grade, advice) = if reports().any(|(_, report)| report.provided.contains(&master)) {
        (Grade::Degraded, "copy the key from another volume manager".to_owned())
    } else if reports().any(|(_, report)| report.held.contains(&master)) {
        (
            Grade::AtRisk,
            format!("a restart would lock {volumes}: restore the key, or run 'holdfast key rotate' with a new one"),
        )
    } else {
        (Grade::Unavailable, format!("{volumes} cannot be {verb} until the key is restored"))
    };
    let lacking = reports().filter(|(_, report)| !report.provided.contains(&master));
    let texts = lacking.map(|(node, it)| {
        (node, format!("volume manager {node} {}; {advice}; see 'holdfast key status'", it.describe_lack(Some(master))))
    });
    texts.map(|(node, text)| Problem { node: Some(node), ..grade.of("master_key_missing", text) }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::security::{KeyHolder, MasterKeyReport};

    #[test]
    fn a_missing_key_is_graded_by_its_best_remaining_copy() {
        let holder = |(provided, held)| KeyHolder {
            report: Some(MasterKeyReport { provided: vec![provided], held: vec![held], ..Default::default() }),
            ..KeyHolder::default()
        };
        let grades = |holders: [(u64, u64); 2]| {
            let used = vec![MasterKeyUse { master: 7, volumes_count: 1, stores_count: 0 }];
            let problems = key_problems(&Encryption { used, volmgrs: holders.map(holder).into() });
            Vec::from_iter(problems.iter().map(|problem| problem.grade))
        };
        assert_eq!(grades([(7, 7), (7, 7)]), []);
        assert_eq!(grades([(7, 7), (8, 8)]), [Grade::Degraded]);
        assert_eq!(grades([(8, 7), (8, 8)]), [Grade::AtRisk; 2]);
        assert_eq!(grades([(8, 8), (8, 8)]), [Grade::Unavailable; 2]);
    }
}
