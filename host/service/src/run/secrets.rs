//! Rereads the files of a plugin's secrets, so that an operator can rotate a key without a restart.

use std::path::Path;
use std::time::Duration;

use eigenshift_env::files::{FileError, file_error, read_zeroizing};
use eigenshift_env::{Env, Pool};
use eigenshift_plugin::{SecretValue, Secrets};

use crate::config::{AvsConfig, provided};

const REREAD_INTERVAL: Duration = Duration::from_millis(500);

/// Returns whether the value has changed. Blocks the thread.
fn reread(secret: &SecretValue, name: &str, path: &Path) -> Result<bool, FileError> {
    // Opening a pipe could block forever.
    if !path.is_file() {
        return Err(file_error(path, "it is missing, or not a regular file"));
    }
    let bytes = read_zeroizing(path, provided::MAX_SECRET_FILE_BYTES)?;
    Ok(secret.replace(&provided::parse_secret(name, path, &bytes)?))
}

/// Keeps each of `secrets` equal to its file, until nothing else holds it.
pub(super) fn follow(env: &Env, files: &Pool, avs: &AvsConfig, secrets: &Secrets) {
    for (name, path) in avs.secrets.clone() {
        let Some(secret) = secrets.get(&name).cloned() else { continue };
        let id = avs.id.clone();
        let clock = env.clock.clone();
        let files = files.clone();
        env.spawn(async move {
            let mut has_failed = false;
            while secret.is_shared() {
                let job = {
                    let secret = secret.clone();
                    let name = name.clone();
                    let path = path.clone();
                    move || reread(&secret, &name, &path)
                };
                let Ok(outcome) = files.run(job).await else { return };
                match &outcome {
                    Ok(true) => tracing::info!(avs = %id, "the secret `{name}` has a new value"),
                    Err(why) if !has_failed => {
                        tracing::warn!(avs = %id, "the secret `{name}` keeps its last value: {why}")
                    }
                    _ => {}
                }
                has_failed = outcome.is_err();
                clock.sleep(REREAD_INTERVAL).await;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_file_changes_the_secret_and_an_unusable_one_does_not() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        let secret = SecretValue::new(b"first-key".to_vec()).unwrap();
        assert!(reread(&secret, "api", &path).is_err() && reread(&secret, "api", folder.path()).is_err());
        for (text, has_changed) in [
            ("", None),
            ("short", None),
            ("first-key\n", Some(false)),
            ("second-key\n", Some(true)),
            ("second-key", Some(false)),
        ] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(reread(&secret, "api", &path).ok(), has_changed, "{text}");
        }
    }
}
