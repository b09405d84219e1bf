//! Checks who sends a request, and whether the client may be served now.

use std::future::Future;

use axum::extract::FromRequestParts;
use eigenshift_engine::AvsHandle;
use eigenshift_env::http::serve::Connection;
use http::header;
use http::request::Parts;

use super::Applications;
use super::clients::{Client, Clients, Permit, Resource};
use super::error::{AccessError, Refusal};

/// The client of a request with a valid API key.
pub(super) struct Caller {
    client: Client,
    connection: Option<Connection>,
}

/// A caller's access to one AVS, for one request or stream.
pub(super) struct Access {
    pub client: Client,
    pub avs: AvsHandle,
    clients: Clients,
    _permit: Permit,
}

impl FromRequestParts<Applications> for Caller {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, state: &Applications) -> Result<Self, Refusal> {
        let credentials = parts.headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let bearer = credentials.and_then(|text| text.split_once(' '));
        let (_, key) =
            bearer.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).ok_or(AccessError::InvalidKey)?;
        let client = state.clients.authenticate(key.as_bytes())?;
        Ok(Self { client, connection: parts.extensions.get::<Connection>().cloned() })
    }
}

impl Caller {
    /// Applies the client's limits. A client does not learn whether the node has an AVS that it may not use.
    pub fn access(self, state: &Applications, avs: &str, resource: Resource) -> Result<Access, Refusal> {
        let permit = state.clients.admit(&self.client, resource, state.env.clock.monotonic())?;
        if !self.client.avs.contains(avs) {
            return Err(AccessError::OtherAvs.into());
        }
        let avs = state.avss.get(avs)?;
        if let Some(connection) = &self.connection {
            connection.protect();
        }
        Ok(Access { client: self.client, avs, clients: state.clients.clone(), _permit: permit })
    }
}

impl Access {
    /// Runs `work`, unless the client loses its access first.
    pub async fn until_revoked<T>(&self, work: impl Future<Output = T>) -> Result<T, AccessError> {
        tokio::select! {
            biased;
            error = self.clients.revoked(&self.client, self.avs.service().avs.as_str()) => Err(error),
            done = work => Ok(done),
        }
    }
}
