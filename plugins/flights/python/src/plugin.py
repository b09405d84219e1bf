"""Answer the claims of the contract `FlightDelay` with the delays that a web service reports."""

import re
from typing import Any

from bindings import Claim, Contract, Verdict
from eigenshift import Failure, InvalidTask, config, http, secrets
from eigenshift.onchain import Context

CANCELLED_MINUTES = 1440

# Anybody may file a claim, and the text becomes part of a URL that is sent with the operator's key.
FLIGHT_NUMBER = re.compile("[A-Za-z0-9-]{1,16}")


class Plugin(Contract):
    name = "flights"

    def respond(self, request: Claim, context: Context) -> Verdict:
        service = config.require("service")
        headers = {"x-api-key": secrets.get("api-key").strip()}
        verdict = Verdict(delays=[], note="")
        for leg in request.legs:
            if not FLIGHT_NUMBER.fullmatch(leg.flight):
                raise InvalidTask("invalid flight number")
            reply = http.get(f"{service}/flights/{leg.flight}", headers=headers)
            if reply.status != 200:
                raise Failure(f"flight {leg.flight}: status {reply.status}")
            try:
                body: dict[str, Any] = {"arrival": None, "note": None, **reply.json()}
                verdict.delays.append(CANCELLED_MINUTES if body["arrival"] is None else body["arrival"]["delay"])
                verdict.note += "" if body["note"] is None else body["note"]
            except (KeyError, TypeError):
                raise Failure(f"flight {leg.flight}: invalid reply") from None
        return verdict
