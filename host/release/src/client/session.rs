//! Follow redirects and authenticate, for the requests of one pull or push.

use eigenshift_plugin::egress::{Scheme, Target};
use http::header::{AUTHORIZATION, CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderValue, Method, StatusCode};
use serde::Deserialize;
use url::form_urlencoded;
use zeroize::Zeroizing;

use super::challenge::{self, Challenge};
use super::transport::{Call, MAX_REPLY_BYTES, Reply, Transport};
use crate::credentials::{Login, Secret};
use crate::error::{InvalidSource, SourceError};
use crate::source::is_loopback;

const MAX_REDIRECTS: usize = 5;

/// An `Authorization` header, and the only server that may receive it.
struct Authorization {
    server: Target,
    value: HeaderValue,
}

impl Authorization {
    /// Returns `None` if the secret has characters that a header cannot carry.
    fn new(server: &Target, scheme: &str, secret: &Secret) -> Option<Self> {
        let mut value = HeaderValue::from_str(&Zeroizing::new([scheme, secret.expose()].join(" "))).ok()?;
        value.set_sensitive(true);
        Some(Self { server: server.clone(), value })
    }
}

pub(super) struct Session<'a> {
    transport: &'a Transport,
    /// The source's server.
    server: Target,
    /// The access that a token must grant, such as `repository:team/oracle:pull`.
    scope: Option<String>,
    authorization: Option<Authorization>,
}

impl<'a> Session<'a> {
    pub const fn new(transport: &'a Transport, server: Target, scope: Option<String>) -> Self {
        Self { transport, server, scope, authorization: None }
    }

    /// Sends a request. If the source's server asks for authentication, logs in and retries once.
    pub async fn send(&mut self, call: Call) -> Result<Reply, SourceError> {
        let reply = self.follow(call.clone(), self.authorization.as_ref()).await?;
        // A server that a redirect led to must not choose where the password goes.
        if reply.status != StatusCode::UNAUTHORIZED || reply.server != self.server {
            return Ok(reply);
        }
        self.authorization = self.authenticate(&reply).await?;
        if self.authorization.is_none() {
            return Ok(reply);
        }
        self.follow(call, self.authorization.as_ref()).await
    }

    /// Sends a request, and follows its redirects.
    async fn follow(&self, mut call: Call, authorization: Option<&Authorization>) -> Result<Reply, SourceError> {
        let first = call.server()?;
        for _ in 0..=MAX_REDIRECTS {
            let server = call.server()?;
            if server.scheme == Scheme::Http && !(self.server.scheme == Scheme::Http && is_loopback(&server.host)) {
                return Err(InvalidSource::PlainHttp(server.authority()).into());
            }
            // A body may hold a refresh token.
            if !call.is_read() && server != first {
                break;
            }
            call.headers.remove(AUTHORIZATION);
            if let Some(authorization) = authorization.filter(|authorization| authorization.server == server) {
                call.headers.insert(AUTHORIZATION, authorization.value.clone());
            }
            let reply = self.transport.send(&call).await?;
            match reply.status.as_u16() {
                307 | 308 => {}
                301..=303 if call.is_read() => {}
                _ => return Ok(reply),
            }
            call.url = reply.location()?.into();
        }
        Err(InvalidSource::Redirects(first.authority()).into())
    }

    /// Answers the challenge in a 401 reply. Returns `None` if the scheme is unknown, or needs credentials that are missing.
    async fn authenticate(&self, reply: &Reply) -> Result<Option<Authorization>, SourceError> {
        let headers = reply.headers.get_all(WWW_AUTHENTICATE);
        let challenges: Vec<Challenge> =
            headers.iter().filter_map(|header| header.to_str().ok()).flat_map(challenge::parse).collect();
        let env = self.transport.env.clone();
        let credentials = self.transport.options.credentials.clone();
        let server = self.server.authority();
        let login = self.transport.blocking(move || credentials.login(&env, &server)).await??;
        if let Some(bearer) = challenges.iter().find(|challenge| challenge.scheme == "bearer") {
            return self.fetch_token(reply, bearer, login).await.map(Some);
        }
        Ok(match login {
            Some(Login::Basic(secret)) if challenges.iter().any(|challenge| challenge.scheme == "basic") => {
                Authorization::new(&self.server, "Basic", &secret)
            }
            _ => None,
        })
    }

    /// Gets a token from the server that the challenge names. Without a login, the token is an anonymous one.
    async fn fetch_token(
        &self,
        reply: &Reply,
        challenge: &Challenge,
        login: Option<Login>,
    ) -> Result<Authorization, SourceError> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Tokens {
            token: Secret,
            access_token: Secret,
        }
        let call = self.token_request(reply, challenge, login.as_ref())?;
        let authorization = match &login {
            Some(Login::Basic(secret)) => Authorization::new(&call.server()?, "Basic", secret),
            _ => None,
        };
        let reply = self.follow(call, authorization.as_ref()).await?.success()?;
        let Tokens { token, access_token } = serde_json::from_slice(&reply.body).unwrap_or_default();
        let token = token.non_empty().or_else(|| access_token.non_empty());
        let authorization = token.and_then(|token| Authorization::new(&self.server, "Bearer", &token));
        authorization.ok_or_else(|| reply.invalid("token").into())
    }

    fn token_request(
        &self,
        reply: &Reply,
        challenge: &Challenge,
        login: Option<&Login>,
    ) -> Result<Call, InvalidSource> {
        let parameter = |name: &str| challenge.parameters.get(name).map(String::as_str);
        let realm = parameter("realm").and_then(|realm| reply.resolve(realm));
        let mut url = realm.ok_or_else(|| reply.invalid("WWW-Authenticate header"))?;
        let service = parameter("service").map(|service| ("service", service));
        // The challenge covers only the refused request, but the token must cover the whole push.
        let own = self.scope.as_deref();
        let challenged = parameter("scope").unwrap_or_default().split_whitespace().filter(|scope| Some(*scope) != own);
        let scopes: Vec<&str> = own.into_iter().chain(challenged).collect();

        let Some(Login::RefreshToken(token)) = login else {
            url.query_pairs_mut().extend_pairs(service).extend_pairs(scopes.iter().map(|scope| ("scope", *scope)));
            return Ok(Call::new(Method::GET, url.into(), MAX_REPLY_BYTES));
        };
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "refresh_token")
            .append_pair("client_id", "eigenshift")
            .append_pair("refresh_token", token.expose())
            .append_pair("scope", &scopes.join(" "))
            .extend_pairs(service)
            .finish();
        let mut call = Call::new(Method::POST, url.into(), MAX_REPLY_BYTES);
        call.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
        call.body = form.into();
        Ok(call)
    }
}
