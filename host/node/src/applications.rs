//! The application listener, through which clients with an API key request tasks and receive results.

use std::net::SocketAddr;
use std::sync::Arc;

use eigenshift_api::applications;
pub use eigenshift_api::applications::{Client, Clients, Tls, TlsError};

use crate::control::Control;
use crate::error::NodeError;
use crate::node::Node;

impl Node {
    /// Serves applications at `listen` until the node stops, and returns the bound address. Without `tls`, the address must be on loopback.
    /// Keep a clone of `clients` to add or revoke keys while the node runs.
    pub async fn serve_applications(
        &self,
        listen: SocketAddr,
        tls: Option<Tls>,
        clients: Clients,
    ) -> Result<SocketAddr, NodeError> {
        if !applications::may_listen(listen, tls.as_ref()) {
            return Err(NodeError::ApplicationsOffLoopback(listen));
        }
        let inner = &self.0;
        let env = &inner.env;
        let listener = env.net.listen(listen).await;
        let listener = listener.map_err(|error| NodeError::Listen { address: listen, why: error.to_string() })?;
        let address = listener.local_addr();
        let router = applications::router(env.clone(), inner.avss.clone(), Arc::new(Control::of(inner)), clients);
        let serving = env.spawn(applications::serve(env.clone(), listener, tls, router, inner.stop.clone()));
        inner.listener_tasks.lock().push(serving);
        Ok(address)
    }
}
