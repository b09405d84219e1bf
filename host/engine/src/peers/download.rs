//! Downloads a file from another member in parts.

use std::time::Duration;

use eigenshift_consensus::Group;
use eigenshift_engine_logic::versions::PART_BYTES;
use eigenshift_types::{B256, Bytes, NodeId};

use super::bodies::{Part, PartRequest};
use super::request::Request;
use super::{PeerError, ask_within};

/// Why one member did not deliver a file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DownloadError {
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("invalid reply: a part has the wrong size")]
    InvalidPart,
}

/// Returns the unverified file. `timeout` is for each part.
pub(crate) async fn download<R: Request<Body = PartRequest, Reply = Part>>(
    group: &Group,
    node: NodeId,
    digest: B256,
    max_bytes: u64,
    timeout: Duration,
) -> Result<Bytes, DownloadError> {
    let mut file = Vec::new();
    loop {
        let request = PartRequest { digest, offset: file.len() as u64 };
        if append(&mut file, &ask_within::<R>(group, node, &request, timeout).await?, max_bytes)? {
            return Ok(file.into());
        }
    }
}

/// Returns whether the file is complete. Only the last part may be short, which bounds the number of parts.
fn append(file: &mut Vec<u8>, Part { length, bytes }: &Part, max_bytes: u64) -> Result<bool, DownloadError> {
    let left = length.saturating_sub(file.len() as u64);
    if *length > max_bytes || left == 0 || bytes.len() as u64 != left.min(PART_BYTES as u64) {
        return Err(DownloadError::InvalidPart);
    }
    file.reserve_exact(left as usize);
    file.extend_from_slice(bytes);
    Ok(file.len() as u64 == *length)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PART: u64 = PART_BYTES as u64;

    /// Downloads from a member whose `reply` to an offset is a length and a part's size. Returns whether the download completed,
    /// and the number of requests.
    fn outcome(reply: fn(u64) -> (u64, u64)) -> (bool, u32) {
        let mut file = Vec::new();
        let mut request = || {
            let (length, size) = reply(file.len() as u64);
            append(&mut file, &Part { length, bytes: vec![0; size as usize].into() }, 4 * PART)
        };
        (1..)
            .find_map(|requests| request().map_or(Some(false), |done| done.then_some(true)).zip(Some(requests)))
            .unwrap()
    }

    #[test]
    fn endless_short_and_oversized_parts_end_a_download() {
        assert_eq!(outcome(|offset| (2 * PART + 1, PART.min(2 * PART + 1 - offset))), (true, 3));
        assert_eq!(outcome(|offset| (offset + 2 * PART, PART)), (false, 4));
        assert_eq!(outcome(|_| (u64::MAX, PART)), (false, 1));
        assert_eq!(outcome(|_| (PART, 1)), (false, 1));
        assert_eq!(outcome(|_| (2 * PART, PART + 1)), (false, 1));
        assert_eq!(outcome(|_| (0, 0)), (false, 1));
    }
}
