"""Answer the questions of the contract `Squares`."""

from bindings import Contract, Request, Response
from eigenshift import InvalidTask
from eigenshift.onchain import Context


class Plugin(Contract):
    name = "squares-avs"

    def respond(self, request: Request, context: Context) -> Response:
        square = request.number * request.number
        if square >> 256:
            raise InvalidTask(f"the square of {request.number} exceeds uint256")
        return Response(square)
