//! A host of a new, half-full cluster dies together with a datanode elsewhere. The volume manager runs on a simulated clock.

use anyhow::Result;
use holdfast_common::ClusterId;

use super::report::{Context, Method, Row};
use super::volmgr::Site;

/// The longest interval that keeps a node alive.
const BEAT_S: u64 = 3;

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let (hosts, disks) = context.size((7, 1), (20, 6));
    let mut site = Site::new(ClusterId([1; 16]), hosts, disks)?;
    site.create("data", context.size(2, 64))?;
    let living = site.datanodes.split_off(3);
    let mut lost_after_min = [None; 3];
    for second in 1..=62 * 60 {
        site.pass_second()?;
        if second % BEAT_S != 0 {
            continue;
        }
        let mut nodes = Vec::new();
        for beat in &living {
            nodes = site.beat(beat.clone())?.nodes;
        }
        for (dead, since) in site.datanodes.iter().zip(&mut lost_after_min) {
            let is_lost = nodes.iter().any(|node| node.node == dead.node && node.lost_disks.len() == disks);
            *since = since.or(Some(second / 60)).filter(|_| is_lost);
        }
    }
    let row = |subject: String, target: u64, minutes: Option<u64>| {
        let measured = minutes.map_or_else(|| "never".to_owned(), |minutes| format!("after {minutes} min"));
        Row::new(subject, format!("after {target} min"), measured, Method::Simulated, minutes == Some(target))
    };
    let [first, second, other] = lost_after_min;
    Ok(vec![
        row(
            format!("A dead host of {hosts}, with two datanodes, is given up for rebuilding"),
            60,
            first.filter(|_| first == second),
        ),
        row("A datanode that dies beside it is given up".to_owned(), 5, other),
    ])
}
