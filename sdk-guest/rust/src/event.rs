//! The event decoder. All four SDKs follow the same rules, and test them with `sdk-guest/testdata/events.json`.

use alloy_sol_types::abi::token::{DynSeqToken, FixedSeqToken, PackedSeqToken, Token, TokenSeq, WordToken};
use alloy_sol_types::abi::{AbiDecoderConfig, decode_sequence_with_config};
use alloy_sol_types::{SolEvent, SolType, TopicList};

use crate::EventLog;

/// Limits the values' canonical encoding to this multiple of the data. Otherwise many offsets could point at one large
/// value. Missing padding stays below it.
const MAX_EXPANSION: usize = 2;

impl EventLog {
    /// Returns the event's fields, or `None` if the log is another event or is malformed. Invalid UTF-8 becomes U+FFFD.
    ///
    /// Time and memory are linear in the log's size, and the SDKs of all languages return the same values.
    #[must_use]
    pub fn decode_lossy<'a, E>(&'a self) -> Option<E>
    where
        E: SolEvent,
        E::DataToken<'a>: WithoutText,
    {
        // ERC-20 and ERC-721 give `Transfer` the same signature, and differ in the number of topics.
        if self.topics.len() != <E::TopicList as TopicList>::COUNT {
            return None;
        }
        let config = AbiDecoderConfig::new().validate(true);
        let topics = E::decode_topics_with_config(self.topics.iter().copied(), config).ok()?;
        E::check_signature(&topics).ok()?;
        let data = decode_data::<E::DataTuple<'a>>(&self.data)?;
        Some(E::new(topics, data))
    }
}

fn decode_data<'a, T>(data: &'a [u8]) -> Option<T::RustType>
where
    T: SolType,
    T::Token<'a>: TokenSeq<'a> + WithoutText,
{
    let max_bytes = data.len().saturating_mul(MAX_EXPANSION);
    // A token is no larger than its encoding, so the memory limit refuses only what the check below would.
    // The type limits the recursion.
    let config = AbiDecoderConfig::new().memory_limit(max_bytes).recursion_limit(usize::MAX);
    let token = decode_sequence_with_config::<T::Token<'a>>(data, config).ok()?;
    // A parameter list has no offset to itself: a dynamic one is all tail, and a static one all head.
    let words = token.head_words().max(token.tail_words());
    let is_valid = words <= max_bytes / 32 && (T::valid_token(&token) || T::valid_token(&token.without_text()));
    if !is_valid {
        return None;
    }
    Some(T::detokenize(token))
}

/// Implemented for the data of every event. alloy checks ranges and UTF-8 together, and this separates them.
pub trait WithoutText {
    /// Returns a copy in which each `string` and `bytes` is empty.
    #[must_use]
    fn without_text(&self) -> Self;
}

impl WithoutText for WordToken {
    fn without_text(&self) -> Self {
        *self
    }
}

impl WithoutText for PackedSeqToken<'_> {
    fn without_text(&self) -> Self {
        PackedSeqToken(&[])
    }
}

impl<T: WithoutText> WithoutText for DynSeqToken<T> {
    fn without_text(&self) -> Self {
        Self(self.0.iter().map(T::without_text).collect())
    }
}

impl<T: WithoutText, const N: usize> WithoutText for FixedSeqToken<T, N> {
    fn without_text(&self) -> Self {
        Self(self.0.each_ref().map(T::without_text))
    }
}

impl WithoutText for () {
    fn without_text(&self) -> Self {}
}

macro_rules! tuples {
    () => {};
    ($first:ident $($rest:ident)*) => {
        #[allow(non_snake_case, reason = "each field is named after its type")]
        impl<$first: WithoutText, $($rest: WithoutText,)*> WithoutText for ($first, $($rest,)*) {
            fn without_text(&self) -> Self {
                let ($first, $($rest,)*) = self;
                ($first.without_text(), $($rest.without_text(),)*)
            }
        }
        tuples!($($rest)*);
    };
}

// alloy's tuples have up to 24 fields.
tuples!(A B C D E F G H I J K L M N O P Q R S T U V W X);
