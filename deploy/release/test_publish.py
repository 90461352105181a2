"""Runs publish.py and Cargo against a registry on loopback that limits its rate as crates.io does."""

import hashlib
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path


class Registry(BaseHTTPRequestHandler):
    def answer(self, status, body):
        text = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def do_GET(self):
        name, url = self.path.rsplit("/", 1)[1], f"http://127.0.0.1:{self.server.server_port}"
        entry = {"dl": url, "api": url} if name == "config.json" else self.server.crates.get(name)
        self.answer(200 if entry else 404, entry)

    def do_PUT(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        end = 4 + int.from_bytes(body[:4], "little")
        crate, status = json.loads(body[4:end]), self.server.statuses.pop(0)
        if status != 200:
            detail = f"Please try again after {formatdate(time.time() + 1, usegmt=True)}"
            return self.answer(status, {"errors": [{"detail": detail}]})
        entry = {"name": crate["name"], "vers": crate["vers"], "deps": [], "features": {}}
        self.server.crates[crate["name"]] = entry | {"cksum": hashlib.sha256(body[end + 4 :]).hexdigest()}
        return self.answer(200, {})

    def log_message(self, *_):
        pass


class Publishing(unittest.TestCase):
    def test_it_waits_for_a_rate_limit_and_goes_on_after_a_failure(self):
        server = self.enterContext(HTTPServer(("127.0.0.1", 0), Registry))
        server.crates, server.statuses = {}, [200, 403, 429, 200]
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.shutdown)
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (root / "Cargo.toml").write_text('[workspace]\nresolver = "2"\nmembers = ["above", "below", "private"]')
        below = '[dependencies]\nbelow = { path = "../below", version = "1.0.0", registry = "mock" }'
        for name, rest in {"above": below, "below": "", "private": "publish = false"}.items():
            (root / name / "src").mkdir(parents=True)
            (root / name / "src/lib.rs").touch()
            (root / name / "Cargo.toml").write_text(f'[package]\nname = "{name}"\nversion = "1.0.0"\n{rest}')
        env = os.environ | {
            "CARGO_HOME": str(root / "home"),
            "CARGO_REGISTRIES_MOCK_INDEX": f"sparse+http://127.0.0.1:{server.server_port}/",
            "CARGO_REGISTRIES_MOCK_TOKEN": "token",
            "no_proxy": "127.0.0.1",
        }
        command = [sys.executable, Path(__file__).resolve().with_name("publish.py"), "--registry=mock", "--no-verify"]

        first, second = (
            subprocess.run(command, cwd=root, env=env, capture_output=True, text=True, check=False) for _ in range(2)
        )
        self.assertEqual((first.returncode, first.stdout), (1, "below: published\n"), first.stderr)
        self.assertIn("above is not published", first.stderr)
        self.assertRegex(second.stdout, r"^below: is published already\nabove: waiting \d s .*\nabove: published\n$")
        self.assertEqual((second.returncode, list(server.crates), server.statuses), (0, ["below", "above"], []))


if __name__ == "__main__":
    unittest.main()
