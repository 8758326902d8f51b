"""A worker. Like a consumer of a queue, it has no clients, and a thread of its own serves its metrics.

Its queue is never empty. SIGUSR2 makes the current job hang.
"""

import signal
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

JOB_SECONDS = 0.2
jobs_done = 0


class Metrics(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        text = f"# TYPE jobs_waiting gauge\njobs_waiting 5\n# TYPE jobs_done_total counter\njobs_done_total {jobs_done}\n"
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *args: object) -> None:
        """Keeps the probes out of the pod's log."""


class Server(ThreadingHTTPServer):
    def server_bind(self) -> None:
        # HTTPServer would look up its own name, and a pod can't reach this machine's name servers.
        self.socket.bind(self.server_address)


if __name__ == "__main__":
    signal.signal(signal.SIGUSR2, lambda *_: threading.Event().wait())
    threading.Thread(target=Server(("", 8080), Metrics).serve_forever, daemon=True).start()
    while True:
        time.sleep(JOB_SECONDS)
        jobs_done += 1
