"""Write an EigenShift plugin in Python. `src/plugin.py` defines the class `Plugin`; see `Avs` and `onchain`.

The modules `chain`, `chains`, `config`, `http`, `keyvalue`, `log` and `secrets` call the host. They are not imported
here, because a component imports the host interfaces of exactly those modules that the plugin loads.
"""

from .avs import Avs, ChainEvents, Observer, OperatorDirectory, Rotation, TaskSource, TaskSubmission
from .combine import majority, median, observations_hash, within
from .errors import ChainError, Failure, HostError, InvalidTask, Malformed, NotApplicable, Rejection, RetryAfter
from .keccak import keccak256
from .records import (
    BlockId,
    Candidate,
    Certificate,
    Create,
    Decision,
    EventFilter,
    EventLog,
    Fail,
    Header,
    Ignore,
    Manual,
    NotYet,
    Observed,
    Peer,
    Plan,
    Question,
    Service,
    Task,
    Timer,
    Transaction,
    Trigger,
)

__all__ = [
    "Avs",
    "BlockId",
    "Candidate",
    "Certificate",
    "ChainError",
    "ChainEvents",
    "Create",
    "Decision",
    "EventFilter",
    "EventLog",
    "Fail",
    "Failure",
    "Header",
    "HostError",
    "Ignore",
    "InvalidTask",
    "Malformed",
    "Manual",
    "NotApplicable",
    "NotYet",
    "Observed",
    "Observer",
    "OperatorDirectory",
    "Peer",
    "Plan",
    "Question",
    "Rejection",
    "RetryAfter",
    "Rotation",
    "Service",
    "Task",
    "TaskSource",
    "TaskSubmission",
    "Timer",
    "Transaction",
    "Trigger",
    "keccak256",
    "majority",
    "median",
    "observations_hash",
    "within",
]
