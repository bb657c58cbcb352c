//! Deprecated names of renamed public items, so that programs written against an earlier release still compile.

use std::path::Path;

use warren_platform::NodeId;

use crate::{Cluster, Commands, LiveError};

pub(crate) mod root {
    #[deprecated = "renamed"]
    pub use crate::{
        LiveOutput as Live, NodeEndpoint as Door, describe_unsupported as refused, run_scenario as play,
        supported_scenario as playable, unsupported_steps as impossible, unsupported_thresholds as unmeasured,
    };
}

#[doc(hidden)]
impl Cluster {
    #[deprecated = "renamed to `set_commands`"]
    pub fn obey(&mut self, commands: Commands) {
        self.set_commands(commands)
    }

    #[deprecated = "renamed to `set_program`"]
    pub fn run_from_now_on(&mut self, program: &Path) {
        self.set_program(program)
    }

    #[deprecated = "renamed to `resource_usage`"]
    pub fn sizes(&self) -> Vec<Option<(u64, &Path)>> {
        self.resource_usage()
    }

    #[deprecated = "renamed to `terminate`"]
    pub fn tell_to_stop(&self, node: NodeId) -> Result<bool, LiveError> {
        self.terminate(node)
    }
}
