"""Adapts eth-abi to a component, and to untrusted input."""

import re
import sys
from typing import Any

from .codec import Codec
from .errors import Malformed, NonCanonical

# eth-abi's parser of type names imports the native package `regex`, but needs only what `re` has.
sys.modules.setdefault("regex", re)
try:
    from eth_abi import decoding, exceptions, registry
finally:
    if sys.modules["regex"] is re:
        del sys.modules["regex"]

_REGISTRY: Any = registry.registry


class _ForwardStream(decoding.ContextFramesBytesIO):
    """Refuses offsets into decoded data. With those, a few kilobytes of nested arrays would expand to gigabytes."""

    _decoded = 0

    def push_frame(self, offset: int) -> None:
        super().push_frame(offset)
        if self.tell() < self._decoded:
            raise NonCanonical("not in its canonical encoding")

    def pop_frame(self) -> None:
        self._decoded = max(self._decoded, self.tell())
        super().pop_frame()


def parameters(types: str) -> Codec[Any]:
    """Returns the codec of a parameter list such as `(uint32,string)`."""
    encoder = _REGISTRY.get_encoder(types)
    decoder = _REGISTRY.get_decoder(types)

    def encode(values: object) -> bytes:
        try:
            return encoder(values)
        except (exceptions.EncodingError, UnicodeError) as error:
            raise Malformed(f"not encodable: {error}") from None

    def decode(data: bytes) -> object:
        try:
            return decoder(_ForwardStream(data))
        except UnicodeError:
            raise Malformed("not decodable: a string is not valid UTF-8") from None
        except (exceptions.DecodingError, OverflowError, ValueError) as error:
            raise Malformed(f"not decodable: {error}") from None

    return Codec(encode, decode)
