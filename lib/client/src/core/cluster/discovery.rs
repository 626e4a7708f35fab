//! Fetches block groups and node addresses from the table's leader, page by page.

use crate::Error;
use crate::core::{Asker, Core, ReadResult};
use holdfast_proto::meta::{GetGroups, GetNodes, read_request};

impl Core {
    /// Fetches the groups that have changed, and then all addresses, unless that is in progress.
    pub(in crate::core) fn ask_groups(&mut self) {
        if !std::mem::replace(&mut self.cluster.is_fetching_groups, true) {
            self.ask_groups_page();
        }
    }

    fn ask_groups_page(&mut self) {
        let (since, after_group) = self.cluster.cursor;
        self.ask(read_request::Op::GetGroups(GetGroups { since: Some(since), after_group }), Asker::Groups);
    }

    pub(in crate::core) fn groups_answered(&mut self, answer: ReadResult) {
        let Ok(response) = answer else { return self.groups_known(&answer.map(drop)) };
        self.learn_features(&response);
        response.storage.into_iter().for_each(|storage| self.cluster.learn_storage(*storage));
        self.cluster.members.learn_groups(response.groups);
        self.cluster.cursor = (response.next_since, response.next_after_group);
        if response.more_groups {
            return self.ask_groups_page();
        }
        self.cluster.members.knows_groups(response.groups_changes);
        self.ask(read_request::Op::GetNodes(GetNodes { after_node: 0 }), Asker::Nodes(None));
    }

    /// `version` is that of the first page. If it has changed since, the next keep-alive shows that.
    pub(in crate::core) fn nodes_answered(&mut self, version: Option<u64>, answer: ReadResult) {
        let Ok(response) = answer else { return self.groups_known(&answer.map(drop)) };
        self.cluster.members.learn_nodes(&response.nodes);
        let version = version.unwrap_or(response.nodes_version);
        if let Some(last) = response.nodes.last().filter(|_| response.more_nodes) {
            self.ask(read_request::Op::GetNodes(GetNodes { after_node: last.node }), Asker::Nodes(Some(version)));
        } else {
            self.cluster.members.knows_nodes(version);
            self.groups_known(&Ok(()));
        }
    }

    fn groups_known(&mut self, outcome: &Result<(), Error>) {
        self.cluster.is_fetching_groups = false;
        self.cluster.fetches_count += u64::from(outcome.is_ok());
        self.end_starting(outcome);
        self.writeback.jobs.groups_learnt();
    }
}
