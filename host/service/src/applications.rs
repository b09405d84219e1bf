//! Starts the listener for applications, and reloads its clients.

use std::path::{Path, PathBuf};

use eigenshift_api::applications::Clients;
use eigenshift_env::Pool;
use eigenshift_env::files::FileError;
use eigenshift_node::Node;

use crate::ServiceError;
use crate::config::{self, ApplicationsConfig};

/// Starts the listener, and returns the handle that replaces its clients.
pub(crate) async fn serve(node: &Node, config: &ApplicationsConfig) -> Result<Clients, ServiceError> {
    let tls = tokio::task::block_in_place(|| config.tls())?;
    let clients = Clients::new(config.allowed_clients());
    let address = node.serve_applications(config.listen, tls, clients.clone()).await?;
    tracing::info!(%address, clients = config.clients.len(), "serving applications");
    Ok(clients)
}

/// Replaces the clients with those in the file, and returns their number. Without `[applications]` there are none. Blocks.
fn reload(path: &Path, clients: &Clients) -> Result<usize, FileError> {
    let allowed = config::read(path)?.applications.map(|section| section.allowed_clients()).unwrap_or_default();
    let count = allowed.len();
    clients.replace(allowed);
    Ok(count)
}

/// Applies changes of `[[applications.client]]` to a running node.
pub struct Reloader {
    pub(crate) path: PathBuf,
    pub(crate) files: Pool,
    pub(crate) clients: Clients,
}

impl Reloader {
    /// Rereads the configuration file, and logs the outcome. After a failure, the previous API keys stay valid.
    pub async fn reload(&self) {
        let path = self.path.clone();
        let clients = self.clients.clone();
        match self.files.run(move || reload(&path, &clients)).await {
            Ok(Ok(clients)) => tracing::info!(clients, "reloaded the clients of applications"),
            Ok(Err(why)) => {
                tracing::error!("the previous API keys stay valid: correct the file, and send SIGHUP again: {why}");
            }
            Err(why) => tracing::error!("the previous API keys stay valid: send SIGHUP again: {why}"),
        }
    }
}
