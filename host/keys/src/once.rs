//! Decrypts a key file once, however many AVSs name it.

use std::cell::RefCell;

use eigenshift_bls::Scheme;
use zeroize::Zeroizing;

/// Boxed, so that a growing list leaves no copy behind.
type Secret = Box<Zeroizing<[u8; 32]>>;

/// Everything on which a decryption depends.
#[derive(PartialEq)]
pub(crate) struct Input {
    pub json: Zeroizing<Vec<u8>>,
    pub password: Zeroizing<String>,
    pub scheme: Scheme,
}

thread_local! {
    /// `None` outside of [`decrypting_once`].
    static SECRETS: RefCell<Option<Vec<(Input, Secret)>>> = const { RefCell::new(None) };
}

/// While `work` runs, this thread remembers the secrets that it decrypts. They are zeroised afterwards.
pub fn decrypting_once<T>(work: impl FnOnce() -> T) -> T {
    struct Forget;
    impl Drop for Forget {
        fn drop(&mut self) {
            SECRETS.take();
        }
    }
    SECRETS.set(Some(Vec::new()));
    let _forget = Forget;
    work()
}

pub(crate) fn recall(input: &Input) -> Option<Secret> {
    SECRETS.with_borrow(|known| Some(known.as_ref()?.iter().find(|(other, _)| other == input)?.1.clone()))
}

pub(crate) fn remember(input: Input, secret: Secret) {
    SECRETS.with_borrow_mut(|known| known.as_mut().map(|known| known.push((input, secret))));
}
