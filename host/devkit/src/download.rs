//! Finds EigenLayer's contracts for a local chain, and downloads them when they are first needed. Their licence allows tests, but not
//! shipping them in this program.

use std::path::{Path, PathBuf};

use eigenshift_eigenlayer::Contracts;
use eigenshift_eigenlayer_code::{PACKAGES, Package, extract};
use eigenshift_env::Env;
use eigenshift_env::files::file_io_error;
use eigenshift_env::replace::{Access, replace};
use eigenshift_release::{Client, Source, SourceError};
use eigenshift_types::sha256;
use tokio::task::block_in_place;

use crate::author::AuthorError;
use crate::{Error, confirm};

const CRATES_URL: &str = "https://static.crates.io/crates";
const MAX_PACKAGE_BYTES: usize = 8 << 20;

/// Takes the file that `EIGENSHIFT_EIGENLAYER` names, or else the cached download. Asks before a download, unless it `is_accepted`.
#[eigenshift_env::boxed]
pub(crate) async fn contracts(is_accepted: bool) -> Result<Contracts, Error> {
    let path = match std::env::var_os("EIGENSHIFT_EIGENLAYER") {
        Some(path) => PathBuf::from(path),
        None => cached(is_accepted).await?,
    };
    Ok(block_in_place(|| Contracts::read(&path))?)
}

async fn cached(is_accepted: bool) -> Result<PathBuf, Error> {
    let folder = eigenshift_build::cache_folder().ok_or(AuthorError::NoCacheFolder)?;
    let hashes = sha256(PACKAGES.map(|package| package.sha256).concat().as_bytes());
    let path = folder.join(format!("eigenlayer-contracts-{}.json", hex::encode(hashes)));
    if path.exists() {
        return Ok(path);
    }
    let base = std::env::var("EIGENSHIFT_CRATES_URL").unwrap_or_else(|_| CRATES_URL.to_owned());
    let question = format!(
        "EigenLayer's contracts have the licence BUSL-1.1, which allows tests, but not production. Download 4 MB from {base}?"
    );
    if !is_accepted && !block_in_place(|| confirm(&question)) {
        return Err(Error::NoEigenLayer);
    }
    let mut archives = Vec::new();
    for package in &PACKAGES {
        archives.push(fetch(&base, package).await?);
    }
    block_in_place(|| save(&folder, &path, &extract(&archives)?))?;
    Ok(path)
}

/// The client checks the hash.
async fn fetch(base: &str, package: &Package) -> Result<Vec<u8>, SourceError> {
    let url = format!("{}/{}/{}#sha256={}", base.trim_end_matches('/'), package.name, package.file(), package.sha256);
    let source: Source = url.parse()?;
    let client = Client::for_command(&Env::real(), &source, None)?;
    Ok(client.download(&source, MAX_PACKAGE_BYTES).await?.bytes.to_vec())
}

fn save(folder: &Path, path: &Path, json: &str) -> Result<(), Error> {
    let saved = std::fs::create_dir_all(folder).and_then(|()| replace(path, json.as_bytes(), Access::Default));
    Ok(saved.map_err(|error| file_io_error(path, &error))?)
}
