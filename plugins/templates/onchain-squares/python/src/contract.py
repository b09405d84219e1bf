"""What is specific to the contract `Squares`: its types, its questions, and the work that answers them."""

from abi import fits
from errors import InvalidTask

SCHEMA = "(uint32 index, uint32 createdBlock, uint256 number) -> (uint32 taskIndex, uint256 numberSquared)"

REQUEST = ["uint32", "uint32", "uint256"]
"""The fields of the contract's struct `Request`."""

RESPONSE = ["uint32", "uint256"]
"""The fields of the contract's struct `Response`. The first is the task's index."""

QUESTION = "uint256"
"""The argument of the contract's function `ask`."""

QUESTION_ADVICE = "send a number, for example 12"
"""For an administrator who sends something else."""


def timer_question(slot: int) -> int:
    """Returns the question that the timer asks."""
    return slot


def work(request: list[int]) -> int:
    """Does the AVS's work. Change this function first. All operators must get the same result."""
    _, _, number = request
    squared = number * number
    if not fits(squared, "uint256"):
        raise InvalidTask(f"the square of {number} exceeds uint256")
    return squared
