"""Expected failures, which the host gets as errors. Any other exception is a bug: it prints its traceback and traps."""

from typing import Literal

ChainErrorKind = Literal["access-denied", "reverted", "unknown-block", "invalid-argument", "unavailable", "other"]


class Failure(Exception):
    """The host logs the message and retries with backoff, until the task expires."""


class InvalidTask(Failure):
    """The task or the trigger itself is invalid. The host does not retry."""


class NotApplicable(Failure):
    """This operator has no response to this task. The host does not retry."""


class RetryAfter(Failure):
    """The host calls again after a delay. Use it in place of `time.sleep`."""

    def __init__(self, milliseconds: int) -> None:
        self.milliseconds = min(max(int(milliseconds), 0), 2**32 - 1)
        super().__init__(f"try again in {self.milliseconds} ms")


class Rejection(Failure):
    """Refuses a response in `Avs.check`. `code` is in kebab-case.

    The SDK itself uses `invalid-task`, `malformed`, `non-canonical`, `malformed-extension` and `rejected`.
    """

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


class Malformed(Failure):
    """Bytes do not encode a value of a type, or a value does not fit its type."""


class NonCanonical(Malformed):
    """Bytes can be decoded, but are not the value's canonical encoding."""


class HostError(Failure):
    """An HTTP request failed, or an access to configuration, secrets or state."""


class StateFull(Failure):
    """The shared state has no capacity for an entry, and has not changed. Unless `step` catches this, steps stop."""


class ChainError(Failure):
    """A chain read failed. `data` is the contract's revert data."""

    def __init__(self, kind: ChainErrorKind, detail: str = "", data: bytes = b"") -> None:
        super().__init__(f"the chain read failed: {kind}" + (f": {detail}" if detail else ""))
        self.kind: ChainErrorKind = kind
        self.data = data

    @property
    def is_transient(self) -> bool:
        """Whether the same read may succeed later."""
        return self.kind in ("unavailable", "unknown-block")
