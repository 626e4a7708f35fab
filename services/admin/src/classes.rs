//! A volume's storage classes with their usage. Pure.

use holdfast_proto::control::{FailureDomain, LayoutStatus, Volume};
use holdfast_proto::storage::{Class, Layout, Usage};

use crate::volume::storage_of;

/// A class with the figures of its layout, which other classes may share.
#[allow(missing_docs, reason = "the types explain them")]
pub struct ClassSummary {
    pub name: String,
    pub usage: Usage,
    pub status: LayoutStatus,
    pub layout: Layout,
    /// The next class, and the age in seconds.
    pub transition: Option<(String, u64)>,
    /// An earlier class with the same layout, whose usage includes this one's.
    pub counted_in: Option<String>,
}

impl ClassSummary {
    /// For the layout with this number.
    pub fn of(volume: &Volume, name: &str, number: u32, layout: &Layout) -> Self {
        let usage = volume.usage.iter().find(|usage| usage.layout == number).copied();
        Self {
            name: name.to_owned(),
            usage: usage.unwrap_or(Usage { layout: number, ..Usage::default() }),
            status: volume.layouts.get(number as usize).cloned().unwrap_or_default(),
            layout: layout.clone(),
            transition: None,
            counted_in: None,
        }
    }

    /// As `K+M`.
    pub fn code(&self) -> String {
        format!("{}+{}", self.layout.data_shards, self.layout.parity_shards)
    }

    /// The label that its disks must have.
    pub fn label(&self) -> Option<&str> {
        Some(self.layout.label.as_str()).filter(|label| !label.is_empty() && self.layout.is_local())
    }

    /// The object store that it uses instead of disks.
    pub fn store(&self) -> Option<&str> {
        (!self.layout.is_local()).then_some(&self.layout.label)
    }

    /// Its failure domain, if known.
    pub fn domain(&self) -> Option<String> {
        Some(self.status.failure_domain()).filter(|it| *it != FailureDomain::Widest).map(|it| it.name())
    }
}

/// The classes that have not been removed.
pub fn classes_of(volume: &Volume) -> Vec<ClassSummary> {
    let storage = storage_of(volume);
    let summary = |(number, class): (u32, &Class)| {
        let twin = storage.live_classes().find(|(other, it)| *other < number && it.layout == class.layout);
        let transition = class.transition.and_then(|it| Some((storage.class(it.class)?.name.clone(), it.after_s)));
        Some(ClassSummary {
            transition,
            counted_in: twin.map(|(_, it)| it.name.clone()),
            ..ClassSummary::of(volume, &class.name, class.layout, storage.layout(class.layout)?)
        })
    };
    storage.live_classes().filter_map(summary).collect()
}
