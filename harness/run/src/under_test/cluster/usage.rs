//! What a node uses of its machine, as an observation.

use anyhow::Result;
use labrys_checker::observer::Observation;
use labrys_checker::usage::Resource;
use labrys_host::Usage;

use super::Cluster;

impl Cluster {
    /// Measures a node, if it runs.
    pub(crate) async fn usage(&self, node: usize) -> Result<Option<Observation>> {
        let measured = self.blocking(move |processes| {
            let process = &processes.nodes[node];
            Ok(process.host.usage(&process.data_directory)?)
        });
        let Some(Usage { memory_bytes, open_files, threads, data_bytes }) = measured.await? else {
            return Ok(None);
        };
        let amounts = [
            (Resource::Memory, memory_bytes),
            (Resource::OpenFiles, open_files),
            (Resource::Threads, threads),
        ];
        let data = data_bytes.map(|size_bytes| (Resource::Data, size_bytes));
        let amounts = amounts.into_iter().chain(data).collect();
        Ok(Some(Observation::Usage { node: self.name(node), amounts }))
    }
}
