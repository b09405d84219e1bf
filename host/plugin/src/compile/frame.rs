//! Messages between the host and a compiler process.
//!
//! - Request: magic, a new key for this compilation, the component's length, the component.
//! - Reply: kind, identity of the engine that the code is for, length, bytes, and an HMAC-SHA256 of all these under the
//!   key.
//!
//! The HMAC proves that a reply is complete and comes from the compiler. The host thus rejects a truncated reply, the
//! output of another program, and stray messages from libraries.

use eigenshift_types::B256;
use hmac::{Hmac, Mac};
use sha2::Sha256;
use zeroize::Zeroizing;

const MAGIC: &[u8; 16] = b"eigenshift wasm1";
const KEY_BYTES: usize = 32;
const LENGTH_BYTES: usize = 8;
const TAG_BYTES: usize = 32;
const IDENTITY: usize = 32;
const CODE: u8 = 1;
const REASON: u8 = 2;

/// Maximum length of a compile error message.
pub(super) const MAX_REASON_BYTES: usize = 1024;

/// The secret key of one compilation.
pub(super) struct Key(Zeroizing<[u8; KEY_BYTES]>);

pub(super) struct Reply<'a> {
    /// Identity of the engine that the code was compiled for.
    pub identity: B256,
    /// The machine code, or a message that says why the component does not compile.
    pub outcome: Result<&'a [u8], &'a [u8]>,
}

impl Key {
    pub(super) fn new(bytes: [u8; KEY_BYTES]) -> Self {
        Self(Zeroizing::new(bytes))
    }

    fn mac(&self, reply: &[u8]) -> Option<Hmac<Sha256>> {
        // An HMAC takes a key of any length.
        let mut mac = Hmac::<Sha256>::new_from_slice(self.0.as_slice()).ok()?;
        mac.update(reply);
        Some(mac)
    }
}

pub(super) fn request(key: &Key, component: &[u8]) -> Vec<u8> {
    let len = (component.len() as u64).to_be_bytes();
    [MAGIC.as_slice(), key.0.as_slice(), &len, component].concat()
}

/// Returns the size of a request whose component has `max_component` bytes.
pub(super) fn request_len(max_component: u64) -> u64 {
    max_component.saturating_add((MAGIC.len() + KEY_BYTES + LENGTH_BYTES) as u64)
}

/// Returns the size of a reply whose machine code has `max_code` bytes.
pub(super) const fn reply_len(max_code: usize) -> usize {
    max_code.saturating_add(1 + IDENTITY + LENGTH_BYTES + TAG_BYTES)
}

pub(super) fn read_request(input: &[u8], max_component: u64) -> Option<(Key, &[u8])> {
    let rest = input.strip_prefix(MAGIC)?;
    let (key, rest) = rest.split_first_chunk::<KEY_BYTES>()?;
    let (len, component) = rest.split_first_chunk::<LENGTH_BYTES>()?;
    let is_complete = u64::from_be_bytes(*len) == component.len() as u64 && component.len() as u64 <= max_component;
    is_complete.then(|| (Key::new(*key), component))
}

pub(super) fn reply(key: &Key, identity: B256, outcome: Result<&[u8], &[u8]>) -> Option<Vec<u8>> {
    let (kind, bytes) = match outcome {
        Ok(code) => (CODE, code),
        Err(reason) => (REASON, reason),
    };
    let len = (bytes.len() as u64).to_be_bytes();
    let mut reply = [&[kind], identity.as_slice(), &len, bytes].concat();
    let tag = key.mac(&reply)?.finalize().into_bytes();
    reply.extend_from_slice(&tag);
    Some(reply)
}

/// Returns the reply if its HMAC verifies over the entire output.
pub(super) fn read_reply<'a>(key: &Key, output: &'a [u8]) -> Option<Reply<'a>> {
    let (authenticated_part, tag) = output.split_last_chunk::<TAG_BYTES>()?;
    key.mac(authenticated_part)?.verify_slice(tag).ok()?;
    let (kind, rest) = authenticated_part.split_first()?;
    let (identity, rest) = rest.split_first_chunk::<IDENTITY>()?;
    let (len, bytes) = rest.split_first_chunk::<LENGTH_BYTES>()?;
    if u64::from_be_bytes(*len) != bytes.len() as u64 {
        return None;
    }
    let outcome = match *kind {
        CODE => Ok(bytes),
        REASON if bytes.len() <= MAX_REASON_BYTES => Err(bytes),
        _ => return None,
    };
    Some(Reply { identity: B256::from(*identity), outcome })
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDENTITY: B256 = B256::repeat_byte(3);

    #[test]
    fn a_request_is_valid_only_whole_and_within_its_limit() {
        let key = Key::new([7; 32]);
        let bytes = request(&key, b"component");
        assert_eq!(bytes.len() as u64, request_len(9));
        let (read, component) = read_request(&bytes, 9).unwrap();
        assert_eq!((read.0.as_slice(), component), (&[7; 32][..], &b"component"[..]));
        assert!(read_request(&bytes, 8).is_none());
        for len in 0..bytes.len() {
            assert!(read_request(&bytes[..len], 9).is_none(), "torn at {len}");
        }
        assert!(read_request(&[bytes, vec![0]].concat(), 100).is_none());
    }

    #[test]
    fn a_reply_is_valid_only_if_the_holder_of_the_key_wrote_all_of_it() {
        let key = Key::new([7; 32]);
        let bytes = reply(&key, IDENTITY, Ok(b"code")).unwrap();
        assert_eq!(bytes.len(), reply_len(4));
        let read = read_reply(&key, &bytes).unwrap();
        assert_eq!((read.identity, read.outcome), (IDENTITY, Ok(&b"code"[..])));
        assert!(read_reply(&Key::new([8; 32]), &bytes).is_none(), "another compilation's");
        for at in 0..bytes.len() {
            assert!(read_reply(&key, &bytes[..at]).is_none(), "torn at {at}");
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(read_reply(&key, &changed).is_none(), "changed at {at}");
        }
        assert!(read_reply(&key, &[b"warning: ".as_slice(), &bytes].concat()).is_none(), "chatter before it");
        assert!(read_reply(&key, &[&bytes, b"bye".as_slice()].concat()).is_none(), "chatter after it");
        assert!(read_reply(&key, &request(&key, b"component")).is_none(), "a program that repeats its input");
    }

    #[test]
    fn a_long_reason_is_refused() {
        let key = Key::new([7; 32]);
        let error_reply = |len| reply(&key, IDENTITY, Err(&vec![b'x'; len])).unwrap();
        assert!(read_reply(&key, &error_reply(MAX_REASON_BYTES)).is_some_and(|reply| reply.outcome.is_err()));
        assert!(read_reply(&key, &error_reply(MAX_REASON_BYTES + 1)).is_none());
    }
}
