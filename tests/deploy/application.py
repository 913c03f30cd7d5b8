"""The application behind the proxies. It responds with the size and the headers of each request."""

from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        if self.path == "/oauth2/auth":
            self.check_session()
        elif self.headers["Upgrade"] == "websocket" and self.headers.get("Connection", "").lower() == "upgrade":
            self.open_websocket()
        else:
            self.describe_request()

    def check_session(self) -> None:
        """Stands in for a single sign-on service."""
        self.send_response_only({"user=ann": 202, "user=banned": 403}.get(self.headers["Cookie"], 401))
        self.send_header("X-Auth-Request-User", "ann")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def open_websocket(self) -> None:
        """Accepts the sample key of RFC 6455, sends one text frame and closes the connection."""
        self.send_response_only(101 if self.request_version == "HTTP/1.1" else 400)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Accept", "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=")
        self.end_headers()
        self.wfile.write(b"\x81\x05hello")
        self.close_connection = True

    def describe_request(self) -> None:
        upload = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = f"{self.path} received {len(upload)} bytes\n{self.headers}".encode()
        self.send_response_only(302 if self.path == "/moved" else 200)
        if self.path == "/moved":
            self.send_header("Location", f"http://{self.headers['Host']}/target")
        if self.path == "/generate":
            self.send_header("X-Usage", "30000")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        self.do_GET()


ThreadingHTTPServer(("127.0.0.1", 3000), Handler).serve_forever()
