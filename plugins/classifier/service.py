"""A slow mock of a language model: it picks the label that the text mentions most. Usage: service.py [SECONDS]"""

import json
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

DELAY_SECONDS = float(sys.argv[1]) if len(sys.argv) > 1 else 15


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        received = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        prompt = json.loads(received["messages"][-1]["content"])
        time.sleep(DELAY_SECONDS)
        message = {"role": "assistant", "content": max(prompt["labels"], key=prompt["text"].count)}
        body = json.dumps({"choices": [{"index": 0, "message": message, "finish_reason": "stop"}]}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", 8700), Handler).serve_forever()
