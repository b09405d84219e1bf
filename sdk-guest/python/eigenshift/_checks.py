"""The checks between the host's bytes and a plugin's values. Components and `testing` share them."""

from contextlib import suppress
from typing import NamedTuple

from .avs import Avs, ObservationT, RequestT, ResponseT
from .codec import Codec
from .errors import Failure, InvalidTask, Malformed, NonCanonical, Rejection
from .records import Observed, Peer, Task


class Signable(NamedTuple):
    key: bytes
    payload: bytes
    digest: bytes
    extension: bytes


def request(codec: Codec[RequestT], data: bytes) -> RequestT:
    try:
        return codec.decode(data)
    except Malformed as error:
        raise InvalidTask(f"the request is {error}") from None


def signables(avs: Avs[RequestT, ResponseT], task: Task[RequestT], payloads: list[bytes]) -> list[Signable]:
    by_key: dict[bytes, Signable] = {}
    for payload in payloads:
        try:
            response = avs.response.decode_canonical(payload)
        except Malformed as error:
            raise Failure(f"the operator's own response is {error}") from None
        key = avs.key(task, response)
        if key in by_key:
            raise Failure(f'two responses have the key "{key.decode(errors="replace")}": give each its own key')
        by_key[key] = Signable(key, payload, avs.digest(task, response), avs.extension(task, response))
    return list(by_key.values())


def peer_response(avs: Avs[RequestT, ResponseT], task: Task[RequestT], peer: Peer, payload: bytes) -> ResponseT:
    try:
        response = avs.response.decode_canonical(payload)
    except NonCanonical as error:
        raise Rejection("non-canonical", f"the response is {error}") from None
    except Malformed as error:
        raise Rejection("malformed", f"the response is {error}; expected {avs.schema}") from None
    if peer.extension and type(avs).extension is vars(Avs)["extension"]:
        raise Rejection("malformed-extension", "the extension is not decodable: no bytes expected")
    avs.check(task, peer, response)
    return response


def observations(codec: Codec[ObservationT], raw: list[Observed[bytes]]) -> list[Observed[ObservationT]]:
    seen: list[Observed[ObservationT]] = []
    for one in raw:
        # Whatever a custom codec raises, one Byzantine operator must not halt the AVS.
        with suppress(Exception):
            seen.append(Observed(one.operator_id, one.stakes, codec.decode_canonical(one.value)))
    return seen
