"""An HTTP service that squares numbers for the http-bridge plugin. Run it with `python3 service.py`."""

import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


def respond(body):
    """Return the response to a task, or [] if there is none. This is the AVS's logic."""
    squared = int(body["request"]["number"]) ** 2
    if squared >= 2**256:
        return []
    return {"taskIndex": body["task"], "squared": str(squared)}


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        received = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        body = json.dumps(respond(received)).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", 8700), Handler).serve_forever()
