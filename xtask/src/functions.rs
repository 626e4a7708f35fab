//! Lengths of functions: nine of ten are to be read at a glance.

/// Nine of ten functions have fewer lines than this.
const NINE_IN_TEN_BELOW: usize = 30;

/// Complaint about the `lengths` of all functions of the tree, if nine in ten are not short enough.
pub(crate) fn judge(mut lengths: Vec<usize>) -> Option<String> {
    lengths.sort_unstable();
    let nine_in_ten = *lengths.get(lengths.len() * 9 / 10)?;
    (nine_in_ten >= NINE_IN_TEN_BELOW).then(|| {
        format!(
            "one function in ten has {nine_in_ten} lines or more; nine in ten are to have less than {NINE_IN_TEN_BELOW}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nine_in_ten_are_to_be_short() {
        let lengths = |long: usize| [vec![5; 100 - long], vec![30; long]].concat();
        assert_eq!(judge(lengths(9)), None);
        let said = judge(lengths(10)).unwrap();
        assert!(said.starts_with("one function in ten has 30 lines or more"), "{said}");
        assert_eq!(judge(Vec::new()), None);
    }
}
