"""Answer the questions of the contract `Weather`. Each operator queries a service, and all sign the median."""

from bindings import ObservingContract, Request, Response
from eigenshift import Failure, InvalidTask, Observed, codec, http, median, secrets
from eigenshift.onchain import Context

SERVICE_URL = "https://api.example.org"  # avs.toml must allow it


class Plugin(ObservingContract[int]):
    name = "onchain-weather"
    observation = codec.decimal(-32768, 32767)  # tenths of a degree Celsius

    def observe(self, request: Request, context: Context) -> int:
        headers = {"authorization": b"Bearer " + secrets.get("api-key").strip()}
        reply = http.get(f"{SERVICE_URL}/stations/{request.station}", headers=headers)
        # Anybody may ask the contract. Other errors are retried, and each retry uses the operators' API quota.
        if reply.status == 404:
            raise InvalidTask(f"the service has no station {request.station}")
        match reply.raise_for_status().json():
            case {"tenths": int(tenths)}:
                return tenths
            case _:
                raise Failure("the service sent no temperature")

    def combine(self, request: Request, seen: list[Observed[int]], context: Context) -> Response:
        return Response(median(seen, lambda tenths: tenths))
