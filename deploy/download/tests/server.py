"""Serves the current folder on a free loopback port, and prints its URL.

Under /cut/, the server closes the connection in the middle of each archive.
"""

import socketserver
from http.server import BaseHTTPRequestHandler
from pathlib import Path


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        file = Path(self.path.removeprefix("/cut").lstrip("/"))
        if ".." in file.parts or not file.is_file():
            self.send_error(404)
            return
        data = file.read_bytes()
        self.send_response(200)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        is_cut = self.path.startswith("/cut/") and file.suffix == ".gz"
        self.wfile.write(data[: len(data) // 2] if is_cut else data)


if __name__ == "__main__":
    # HTTPServer would look up the name of this host, which can take long.
    with socketserver.TCPServer(("127.0.0.1", 0), Handler) as server:
        print(f"http://127.0.0.1:{server.server_address[1]}", flush=True)
        server.serve_forever()
