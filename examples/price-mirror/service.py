"""Serve prices to the operators, and receive the relay's webhooks. Usage: service.py PRICES_CSV SECRET_FILE"""

import base64
import csv
import hmac
import json
import sqlite3
import sys
import time
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

MAX_BODY_BYTES = 1024 * 1024
MAX_AGE_SECONDS = 300
SECRET = base64.b64decode(Path(sys.argv[2]).read_text().removeprefix("whsec_"))
RATES = list(csv.DictReader(Path(sys.argv[1]).read_text().splitlines()))[-1]
DATABASE = sqlite3.connect("answers.sqlite")


def is_authentic(webhook_id: str, timestamp: str, signatures: str, body: bytes) -> bool:
    """Verify a delivery as Standard Webhooks specifies."""
    expected = b"v1," + base64.b64encode(hmac.digest(SECRET, f"{webhook_id}.{timestamp}.".encode() + body, "sha256"))
    is_signed = any(hmac.compare_digest(expected, signature) for signature in signatures.encode().split())
    return is_signed and abs(time.time() - int(timestamp)) <= MAX_AGE_SECONDS


class Service(BaseHTTPRequestHandler):
    timeout = 10

    def do_GET(self) -> None:
        for column, rate in RATES.items():
            if self.path == "/prices/0x" + column.encode().ljust(32, b"\0").hex():
                return self.reply(200, b"%d" % int(Decimal(rate).scaleb(8)))
        self.reply(404)

    def do_POST(self) -> None:
        length = self.headers.get("content-length", "")
        if not length.isdecimal() or int(length) > MAX_BODY_BYTES:
            return self.reply(400)
        body = self.rfile.read(int(length))
        webhook_id = self.headers.get("webhook-id", "")
        timestamp = self.headers.get("webhook-timestamp", "")
        if not is_authentic(webhook_id, timestamp, self.headers.get("webhook-signature", ""), body):
            return self.reply(401)
        # A delivery can repeat. Store its id in the same transaction as its effect, and only then reply.
        with DATABASE:
            is_new = DATABASE.execute("INSERT OR IGNORE INTO answers VALUES (?, ?)", (webhook_id, body)).rowcount
        if is_new:
            price = json.loads(body)["response"]["price"]
            print(f"webhook  price {price}, verified, id {webhook_id}", flush=True)
        self.reply(200)

    def reply(self, status: int, body: bytes = b"") -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)


DATABASE.execute("CREATE TABLE IF NOT EXISTS answers (id TEXT PRIMARY KEY, body BLOB)")
server = HTTPServer(("127.0.0.1", 0), Service)
print(f"Listening on 127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
