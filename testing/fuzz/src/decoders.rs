//! Checks that apply to the point decoders of both curves.

use std::fmt::Debug;

use eigenshift_bls::DecodeError;

/// Checks a decoder: it refuses other lengths, it accepts exactly the bytes that `is_valid` accepts, and the decoded
/// point encodes to the same bytes. `is_valid` is an independent implementation.
///
/// The first bytes of a longer input are decoded too, so that one input serves decoders of all lengths.
pub fn point<P: Debug + PartialEq, const N: usize>(
    input: &[u8],
    decode: impl Fn(&[u8]) -> Result<P, DecodeError>,
    encode: impl Fn(&P) -> [u8; N],
    is_valid: impl Fn(&[u8; N]) -> bool,
) -> Option<P> {
    if input.len() != N {
        assert_eq!(decode(input), Err(DecodeError::Length { expected: N, found: input.len() }));
    }
    let bytes = input.first_chunk::<N>()?;
    let decoded = decode(bytes);
    assert_eq!(decoded.is_ok(), is_valid(bytes), "is_valid disagrees with {decoded:?}");
    let point = decoded.ok()?;
    assert_eq!(encode(&point), *bytes, "the encoding of {point:?}");
    Some(point)
}

/// Checks that an encoding of a point decodes to that point.
pub fn reads_back<P: Debug + PartialEq>(decoded: Result<P, DecodeError>, point: &P) {
    assert_eq!(decoded.as_ref(), Ok(point));
}
