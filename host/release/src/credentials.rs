//! Find a server's credentials in Docker's `config.json`, or through a credential helper. These functions block the calling thread.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use eigenshift_env::Env;
use eigenshift_env::files::{FileError, file_error, read_private_text};
use eigenshift_env::processes::{Command, Ending};
use serde::{Deserialize, Deserializer};
use zeroize::Zeroizing;

use crate::error::{SourceError, Unavailable, quote};

const MAX_FILE_BYTES: u64 = 1024 * 1024;
const MAX_HELPER_OUTPUT_BYTES: usize = 64 * 1024;
/// A helper may ask the user to unlock a keychain.
const HELPER_TIMEOUT: Duration = Duration::from_secs(60);
/// The host of Docker Hub's API, and the key under which `docker login` stores its credentials.
pub(crate) const DOCKER_HUB: &str = "registry-1.docker.io";
const DOCKER_HUB_KEY: &str = "https://index.docker.io/v1/";

/// Where a client finds credentials. The file is read at each login, so a changed password needs no restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Credentials {
    #[default]
    Anonymous,
    /// The `auths` of a file in Docker's format. For nodes: it never runs a credential helper.
    File(PathBuf),
    /// This file, or else `config.json` in `DOCKER_CONFIG` or `~/.docker`, with its credential helpers. For commands.
    Docker(Option<PathBuf>),
}

/// Text that cannot be printed, and is zeroised on drop.
#[derive(Default)]
pub(crate) struct Secret(Zeroizing<String>);

impl Secret {
    pub fn expose(&self) -> &str {
        &self.0
    }

    pub fn non_empty(self) -> Option<Self> {
        (!self.0.is_empty()).then_some(self)
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(Zeroizing::new(Option::<String>::deserialize(deserializer)?.unwrap_or_default())))
    }
}

/// The credentials for one server.
pub(crate) enum Login {
    /// `USER:PASSWORD` in base64.
    Basic(Secret),
    /// An OAuth 2 refresh token, which Docker calls an identity token.
    RefreshToken(Secret),
}

impl Login {
    fn basic(user: &str, password: &Secret) -> Self {
        let plain = Zeroizing::new([user, password.expose()].join(":"));
        Self::Basic(Secret(Zeroizing::new(BASE64_STANDARD.encode(plain.as_bytes()))))
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DockerConfig {
    auths: BTreeMap<String, Entry>,
    cred_helpers: BTreeMap<String, String>,
    creds_store: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    auth: Secret,
    username: String,
    password: Secret,
    identitytoken: Secret,
}

impl Entry {
    fn login(self) -> Option<Login> {
        let Self { auth, username, password, identitytoken } = self;
        let token = identitytoken.non_empty().map(Login::RefreshToken);
        token
            .or_else(|| auth.non_empty().map(Login::Basic))
            .or_else(|| password.non_empty().map(|password| Login::basic(&username, &password)))
    }
}

impl Credentials {
    /// Checks that the file is readable and in Docker's format. Blocks.
    pub fn check(&self) -> Result<(), SourceError> {
        self.read()?;
        Ok(())
    }

    fn read(&self) -> Result<DockerConfig, FileError> {
        let path = match self {
            Self::Anonymous => None,
            Self::File(path) | Self::Docker(Some(path)) => Some(path.clone()),
            Self::Docker(None) => default_file().filter(|path| path.exists()),
        };
        let Some(path) = path else { return Ok(DockerConfig::default()) };
        let text = read_private_text(&path, MAX_FILE_BYTES)?;
        // The parser's message could quote a password.
        serde_json::from_str(&text).map_err(|error| {
            let line = error.line();
            file_error(&path, format!("line {line}: expected Docker's config.json, as `docker login` writes it"))
        })
    }

    /// Returns the credentials for `server`, which is `HOST` or `HOST:PORT`.
    pub(crate) fn login(&self, env: &Env, server: &str) -> Result<Option<Login>, SourceError> {
        let DockerConfig { auths, cred_helpers, creds_store } = self.read()?;
        let helper = for_server(cred_helpers, server).unwrap_or(creds_store);
        if matches!(self, Self::Docker(_))
            && !helper.is_empty()
            && let Some(login) = ask_helper(env, &helper, server)?
        {
            return Ok(Some(login));
        }
        Ok(for_server(auths, server).and_then(Entry::login))
    }
}

fn default_file() -> Option<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let folder = variable("DOCKER_CONFIG").or_else(|| Some(variable("HOME")?.join(".docker")))?;
    Some(folder.join("config.json"))
}

/// Returns the value for a server. A key is a host, or a URL in files of older tools.
fn for_server<T>(mut entries: BTreeMap<String, T>, server: &str) -> Option<T> {
    let is_match = |key: &str| {
        let rest = key.split_once("://").map_or(key, |(_, rest)| rest);
        match rest.split('/').next().unwrap_or_default() {
            "docker.io" | "index.docker.io" => server == DOCKER_HUB,
            host => host.trim_end_matches(":443").eq_ignore_ascii_case(server),
        }
    };
    entries.remove(server).or_else(|| entries.into_iter().find(|(key, _)| is_match(key)).map(|(_, value)| value))
}

/// Runs `docker-credential-HELPER get`. Returns `None` if the helper has no credentials for the server.
fn ask_helper(env: &Env, helper: &str, server: &str) -> Result<Option<Login>, Unavailable> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Output {
        username: String,
        secret: Secret,
    }
    let program = format!("docker-credential-{helper}");
    let failed = || Unavailable::Helper(quote(&program));
    // With a slash, the name would be a path instead of a program in `PATH`.
    if helper.contains('/') {
        return Err(failed());
    }
    let key = if server == DOCKER_HUB { DOCKER_HUB_KEY } else { server };
    let command = Command {
        program: PathBuf::from(&program),
        args: vec!["get".into()],
        environment: std::env::vars_os().collect(),
        input: key.as_bytes().to_vec(),
        max_output: MAX_HELPER_OUTPUT_BYTES,
        time: HELPER_TIMEOUT,
        ..Command::default()
    };
    let finished = env.processes.run(command).map_err(|_| failed())?;
    let output = Zeroizing::new(finished.output);
    if finished.ending != Ending::Code(0) {
        return if output.starts_with(b"credentials not found") { Ok(None) } else { Err(failed()) };
    }
    let Output { username, secret } = serde_json::from_slice(&output).map_err(|_| failed())?;
    Ok(secret.non_empty().map(|secret| match username.as_str() {
        "<token>" => Login::RefreshToken(secret),
        user => Login::basic(user, &secret),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_belong_to_exactly_one_host_and_port() {
        for (key, server, is_match) in [
            ("registry.example", "registry.example", true),
            ("https://registry.example:443/v2/", "registry.example", true),
            (DOCKER_HUB_KEY, DOCKER_HUB, true),
            ("registry.example", "registry.example:5000", false),
            ("registry.example.org", "registry.example", false),
            (DOCKER_HUB_KEY, "registry.example", false),
        ] {
            assert_eq!(for_server(BTreeMap::from([(key.to_owned(), ())]), server).is_some(), is_match, "{key}");
        }
    }
}
