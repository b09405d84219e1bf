//! Keeps a second copy of a node from running again. The other members' proof shows only while the first copy is active, so the node
//! records the verdict. A node that has merely reverted [recovers](Group::recovery) instead.

use eigenshift_consensus::Group;

use crate::error::{NodeError, directory_error};
use crate::identity::Record;
use crate::node::Inner;

/// In the directory of an AVS. It names the membership, so it does not affect a later one.
pub(crate) const FILE: &str = "reverted";

fn content(record: &Record) -> Vec<u8> {
    format!("{} {}\n", record.cluster, record.node).into_bytes()
}

pub(crate) fn error(record: &Record) -> NodeError {
    NodeError::Reverted { node: record.node, avs: record.service.avs.clone() }
}

impl Inner {
    /// Fails if an earlier start has found a running copy.
    pub async fn check_known_reversion(&self, record: &Record) -> Result<(), NodeError> {
        let path = self.directory(&record.service.avs).join(FILE);
        let found = self.disk(move |env| env.disk.read(&path, 1024).map_err(|error| directory_error(&path, &error)));
        if found.await? == Some(content(record)) { Err(error(record)) } else { Ok(()) }
    }

    /// Waits for the first verdict of a group that has just started. The node must sign nothing before that.
    pub async fn check_reversion(&self, record: &Record, group: &Group) -> Result<(), NodeError> {
        if group.reverted().wait_for(Option::is_some).await.is_ok_and(|reverted| *reverted == Some(true)) {
            group.kill();
            return Err(self.record_reversion(record).await);
        }
        Ok(())
    }

    pub async fn record_reversion(&self, record: &Record) -> NodeError {
        let path = self.directory(&record.service.avs).join(FILE);
        let bytes = content(record);
        let written =
            self.disk(move |env| env.disk.write_atomic(&path, &bytes).map_err(|why| directory_error(&path, &why)));
        if let Err(why) = written.await {
            tracing::error!("cannot record that the data directory has reverted: {why}");
        }
        error(record)
    }
}
