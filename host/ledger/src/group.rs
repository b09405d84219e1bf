//! Commands that share one signature and one log entry.

use alloy_primitives::Bytes;
use eigenshift_types::frame;
use serde::{Deserialize, Serialize};

use crate::command::{Command, CreateTask};

pub const MAX_GROUP_COMMANDS: usize = 64;

/// The canonical encodings of several commands. They are decoded one by one, so that a malformed command does not
/// affect the others, and decoding never recurses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandGroup(pub Vec<Bytes>);

impl CommandGroup {
    pub fn of<'a>(commands: impl IntoIterator<Item = &'a Command>) -> Self {
        Self(commands.into_iter().map(|command| frame::canonical(command).into()).collect())
    }

    /// Decodes each command. An item is `None` if it is malformed, or not [groupable](Command::is_groupable).
    pub fn commands(&self) -> impl Iterator<Item = Option<Command>> {
        self.0.iter().map(|body| frame::from_canonical(body).ok().filter(Command::is_groupable))
    }
}

impl Command {
    /// Whether the command may be part of a group. Most other commands use their log index as a unique id.
    #[must_use]
    pub const fn is_groupable(&self) -> bool {
        matches!(self, Self::CreateTask(_) | Self::CreateBatchedTask { .. } | Self::Certificate { .. })
    }

    /// The task that a groupable command creates.
    pub(crate) fn created_task(&self) -> Option<&CreateTask> {
        match self {
            Self::CreateTask(create) | Self::CreateBatchedTask { create, .. } => Some(create),
            _ => None,
        }
    }
}
