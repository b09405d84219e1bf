//! Passwords, tokens and credential helpers.

use std::path::PathBuf;
use std::sync::Arc;

use eigenshift_env::Env;
use eigenshift_env::processes::{Ending, Finished, Scripted};
use eigenshift_release::{Client, ClientOptions, Credentials};
use eigenshift_testing::registry::{Reply, Request, Server, basic};
use serde_json::json;
use tempfile::TempDir;

use crate::{assert_fails, client, options, registry, release, tag};

fn write_config(folder: &TempDir, text: &str) -> PathBuf {
    let path = folder.path().join("config.json");
    std::fs::write(&path, text).unwrap();
    path
}

fn client_with(folder: &TempDir, config: &str) -> Client {
    client(ClientOptions { credentials: Credentials::File(write_config(folder, config)), ..options() })
}

/// Makes `server` require a token. Returns the server that issues it, under the JSON key `key`.
fn require_token(server: &Server, key: &'static str) -> Server {
    let issuer = Server::registry();
    issuer.intercept(move |_| Some(Reply::ok(json!({ key: "t0ken" }).to_string())));
    let challenge = format!("Bearer realm=\"{}\",service=\"test\"", issuer.url("/token?a=b"));
    server.intercept(move |request| {
        let is_refused = request.header("authorization") != Some("Bearer t0ken");
        is_refused.then(|| Reply::status(401).header("www-authenticate", &challenge))
    });
    issuer
}

#[tokio::test]
async fn a_password_is_read_at_each_login_and_never_shown() {
    let server = Server::with_password("team", "s3cret");
    let folder = tempfile::tempdir().unwrap();
    let client = client_with(&folder, "{}");
    for (config, fragment) in [
        ("{}".to_owned(), "HTTP 401"),
        (server.docker_config("other", "s3cret"), "HTTP 401"),
        (r#"{"auths": "s3cret"}"#.to_owned(), "line 1"),
    ] {
        write_config(&folder, &config);
        assert!(!assert_fails(client.pull(&tag(&server)).await, "source-unavailable", fragment).contains("s3cret"));
    }
    write_config(&folder, &server.docker_config("team", "s3cret"));
    client.push(&release(0), &tag(&server)).await.unwrap();
    assert_eq!(client.pull(&tag(&server)).await.unwrap().release, release(0));
}

#[tokio::test]
async fn one_token_covers_a_whole_push_or_pull() {
    for key in ["token", "access_token"] {
        let server = Server::registry();
        let issuer = require_token(&server, key);
        let folder = tempfile::tempdir().unwrap();
        client_with(&folder, &server.docker_config("team", "s3cret")).push(&release(0), &tag(&server)).await.unwrap();
        assert_eq!(client(options()).pull(&tag(&server)).await.unwrap().release, release(0));

        let [push, pull]: [Request; 2] = issuer.requests().try_into().unwrap();
        assert_eq!(push.path, "/token?a=b&service=test&scope=repository%3Ateam%2Foracle%3Apull%2Cpush");
        assert_eq!(push.header("authorization"), Some(basic("team", "s3cret").as_str()));
        assert!(pull.path.ends_with("%3Apull"), "{}", pull.path);
        assert_eq!(pull.header("authorization"), None);
    }
}

#[tokio::test]
async fn an_identity_token_is_exchanged_but_does_not_follow_a_redirect() {
    let server = registry().await;
    let issuer = require_token(&server, "access_token");
    let folder = tempfile::tempdir().unwrap();
    let config = json!({ "auths": { (server.address().to_string()): { "identitytoken": "s3cret" } } });
    let client = client_with(&folder, &config.to_string());
    assert_eq!(client.pull(&tag(&server)).await.unwrap().release, release(0));
    assert!(String::from_utf8_lossy(&issuer.requests()[0].body).contains("refresh_token=s3cret"));

    let other = Server::registry();
    let url = other.url("/token");
    issuer.intercept(move |_| Some(Reply::redirect(&url)));
    assert_fails(client.pull(&tag(&server)).await, "source-invalid", "another server");
    assert!(other.requests().is_empty());
}

#[tokio::test]
async fn credentials_do_not_follow_a_redirect_to_another_server() {
    let server = Server::with_password("team", "s3cret");
    let folder = tempfile::tempdir().unwrap();
    let client = client_with(&folder, &server.docker_config("team", "s3cret"));
    client.push(&release(0), &tag(&server)).await.unwrap();

    let storage = Server::registry();
    storage.put("/blob", release(0).encode());
    let url = storage.url("/blob?signature=a%2Fb");
    server.intercept(move |request| request.path.contains("/blobs/").then(|| Reply::redirect(&url)));
    assert_eq!(client.pull(&tag(&server)).await.unwrap().release, release(0));

    // The other server cannot ask for them either.
    storage.intercept(|_| Some(Reply::status(401).header("www-authenticate", "Bearer realm=\"/token\"")));
    assert_fails(client.pull(&tag(&server)).await, "source-unavailable", "HTTP 401");
    let requests = storage.requests();
    assert_eq!(requests.len(), 2);
    for request in requests {
        assert_eq!((request.path.as_str(), request.header("authorization")), ("/blob?signature=a%2Fb", None));
    }
}

#[tokio::test]
async fn a_credential_helper_runs_for_commands_but_not_for_nodes() {
    let server = Server::with_password("team", "s3cret");
    let address = server.address().to_string();
    let programs = Scripted::default();
    programs.install("docker-credential-vault", move |command| {
        assert_eq!(command.input, address.as_bytes());
        let output = br#"{"Username": "team", "Secret": "s3cret"}"#.to_vec();
        Ok(Finished { ending: Ending::Code(0), output, errors: Vec::new() })
    });
    let env = Env { processes: Arc::new(programs), ..Env::real() };
    let client = |credentials| Client::new(&env, ClientOptions { credentials, ..options() }).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = write_config(&folder, r#"{"credsStore": "vault"}"#);

    let command = client(Credentials::Docker(Some(path.clone())));
    command.push(&release(0), &tag(&server)).await.unwrap();
    assert_fails(client(Credentials::File(path)).pull(&tag(&server)).await, "source-unavailable", "HTTP 401");

    write_config(&folder, r#"{"credsStore": "missing"}"#);
    assert_fails(command.pull(&tag(&server)).await, "source-unavailable", "docker-credential-missing");
}
