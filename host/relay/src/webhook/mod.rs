//! Posts each answer to a URL, as Standard Webhooks specifies.

mod json;
mod secret;

use std::time::Duration;

use alloy_sol_types::sol;
use async_trait::async_trait;
use eigenshift_artifact::Schema;
use eigenshift_chain::calls::try_call;
use eigenshift_config::url::Scheme;
use eigenshift_env::http::{Client, Tls};
use eigenshift_types::B256;
use http::header::{CONTENT_TYPE, USER_AGENT};
use http::{Request, StatusCode};
use serde_json::{Value, json};

pub(crate) use self::secret::Secret;
use crate::config::WebhookConfig;
use crate::destination::{Answer, Certificate, Destination, Failure, Home, Outcome};
use crate::error::RelayError;

/// The lower end of what Standard Webhooks recommends.
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_REPLY_BYTES: usize = 1 << 20;
/// A receiver that refuses a larger body may close the connection before the relay has read its 413.
const LARGE_BODY_BYTES: usize = 64 << 10;
/// The fields that the short form lacks: others choose their sizes.
const OMITTED: [&str; 5] = ["request", "request_hex", "response", "response_hex", "certificate"];

sol! {
    function avsSchemaHash() returns (bytes32);
}

/// Knows the types of a contract's request and response.
#[async_trait]
pub trait Types: Send + Sync {
    /// Returns types with this `avsSchemaHash`, or any if it is zero. `None` if the contract declares none.
    async fn schema(&self, hash: B256) -> Result<Option<Schema>, RelayError>;
}

pub(crate) struct Webhook {
    home: Home,
    client: Client,
    url: http::Uri,
    secret: Secret,
    schema: Option<Schema>,
}

impl Webhook {
    pub(crate) async fn open(
        config: &WebhookConfig,
        secret: &Secret,
        home: &Home,
        types: &dyn Types,
    ) -> Result<Self, Failure> {
        let at = home.chain.head().await?.block.hash;
        let hash = try_call(home.chain.as_ref(), home.contract, avsSchemaHashCall {}, at).await?;
        let schema = types.schema(hash.unwrap_or_default()).await?;
        let needs_tls = config.server.scheme == Scheme::Https;
        // Loading the system's certificates reads files.
        let pool = home.env.threads.pool("certificates", 1, 1)?;
        let tls = pool.run(move || needs_tls.then(|| Tls::new("")).transpose()).await??;
        let client = Client::new(&home.env, tls, home.options.proxies.clone());
        Ok(Self { home: home.clone(), client, url: config.url.clone(), secret: secret.clone(), schema })
    }

    fn body(&self, answer: &Answer) -> Value {
        let Answer { question, response, .. } = answer;
        let schema = self.schema.as_ref();
        let certificate = answer.certificate.as_ref().map(|certificate| match certificate {
            Certificate::Single(proof) => json!({"proof": proof, "batch": null}),
            Certificate::Batch(batch) => json!({
                "proof": batch.proof,
                "batch": {"reference_block": batch.reference_block, "digests": batch.digests},
            }),
        });
        json!({
            "type": "answer.finalized",
            "chain_id": self.home.chain.chain_id(),
            "contract": self.home.contract,
            "block": answer.block.number,
            "transaction": answer.transaction,
            "index": answer.index,
            "question": {
                "created_block": question.createdBlock,
                "deadline": question.deadline,
                "consumer": question.consumer,
                "callback_gas": question.callbackGas,
            },
            "request": schema.and_then(|schema| json::decode(&schema.request, &question.request)),
            "request_hex": question.request,
            "response": schema.and_then(|schema| json::decode(&schema.response, response)),
            "response_hex": response,
            "certificate": certificate,
        })
    }

    /// Returns `None` if the receiver accepts the body.
    async fn post(&self, id: &str, body: String) -> Result<Option<Rejection>, Failure> {
        let timestamp = self.home.env.clock.unix_ms() / 1000;
        let is_large = body.len() > LARGE_BODY_BYTES;
        let request = Request::post(self.url.clone())
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, "eigenshift-relay")
            .header("webhook-signature", self.secret.sign(id, timestamp, &body))
            .header("webhook-id", id)
            .header("webhook-timestamp", timestamp)
            .body(body.into())?;
        let mut is_too_large = false;
        let why = match self.home.env.timeout(REPLY_TIMEOUT, self.client.send(request, MAX_REPLY_BYTES)).await {
            Some(Ok(reply)) if reply.status().is_success() => return Ok(None),
            Some(Ok(reply)) if reply.status().is_redirection() => "redirects, and the relay does not follow".to_owned(),
            Some(Ok(reply)) => {
                is_too_large = reply.status() == StatusCode::PAYLOAD_TOO_LARGE;
                format!("replied with status {}", reply.status().as_u16())
            }
            Some(Err(error)) => {
                is_too_large = is_large;
                // Some services put the token into the host name.
                format!("failed ({})", error.to_string().replace(self.url.host().unwrap_or("..."), "..."))
            }
            None => format!("did not reply within {} s", REPLY_TIMEOUT.as_secs()),
        };
        Ok(Some(Rejection { why, is_too_large }))
    }
}

struct Rejection {
    why: String,
    /// Whether the short form may help.
    is_too_large: bool,
}

fn shorten(mut body: Value) -> Value {
    if let Some(fields) = body.as_object_mut() {
        fields.retain(|name, _| !OMITTED.contains(&name.as_str()));
        fields.insert("omitted".to_owned(), json!(OMITTED));
    }
    body
}

#[async_trait]
impl Destination for Webhook {
    /// Posts only the first answer, so that a failure cannot discard the outcomes of others.
    async fn deliver(&mut self, answers: &[Answer]) -> Result<Vec<Outcome>, Failure> {
        let Some(answer) = answers.first() else { return Ok(Vec::new()) };
        let id = format!("{}_{:#x}_{}", self.home.chain.chain_id(), self.home.contract, answer.index);
        let body = self.body(answer);
        let mut rejection = self.post(&id, body.to_string()).await?;
        if rejection.as_ref().is_some_and(|rejection| rejection.is_too_large) {
            tracing::info!(index = answer.index, "the receiver has not taken the full body: posting the short form");
            rejection = self.post(&id, shorten(body).to_string()).await?;
        }
        match rejection {
            None => Ok(vec![Outcome::Delivered]),
            Some(rejection) => Err(RelayError::Receiver(rejection.why).into()),
        }
    }
}
