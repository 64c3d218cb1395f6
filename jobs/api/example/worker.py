#!/usr/bin/env python3
"""A jobd worker that needs only the standard library. Replace handle() with your own work.

Usage: worker.py http://127.0.0.1:8080 QUEUE...
Set JOBD_API_TOKEN if jobd api runs with --token-file.
"""
import base64
import http.client
import json
import os
import socket
import sys
import threading
import time
import traceback
import urllib.error
import urllib.request
import uuid

LEASE_MS = 30_000
WAIT_MS = 20_000
MAX_OUTPUT = 64 * 1024


class DoNotRetry(Exception):
    """Fails the job whatever tries it has left."""


class LeaseLost(Exception):
    """The job was canceled, timed out or went to another worker."""


def handle(payload: bytes, lost: threading.Event) -> bytes:
    """Runs at least once per job. Long work should stop when lost is set."""
    try:
        return payload.decode().upper().encode()
    except UnicodeDecodeError as error:
        raise DoNotRetry("the payload is not UTF-8") from error


def post(url: str, body: dict) -> dict:
    """Retries through outages, which is safe because every request here is idempotent."""
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
    if token := os.environ.get("JOBD_API_TOKEN"):
        request.add_header("Authorization", f"Bearer {token}")
    while True:
        try:
            with urllib.request.urlopen(request, timeout=10 + body.get("wait_ms", 0) / 1000) as response:
                return json.loads(response.read() or "{}")
        except urllib.error.HTTPError as error:
            if error.code == 409:
                raise LeaseLost from error
            if error.code not in (429, 502, 503, 504):
                raise RuntimeError(f"{error}: {error.read().decode()}") from None
            print(f"retrying: {error}", file=sys.stderr)
        except (OSError, http.client.HTTPException) as error:
            print(f"retrying: {error}", file=sys.stderr)
        time.sleep(1)


def run(api: str, job: dict) -> None:
    """Handles one job while a thread renews its lease."""
    finished, lost = threading.Event(), threading.Event()

    def send(verb: str, **fields: object) -> None:
        try:
            post(f"{api}/job/{verb}?id={job['url_id']}", {"token": job["token"], **fields})
        except LeaseLost:
            lost.set()

    def renew() -> None:
        while not lost.is_set() and not finished.wait(LEASE_MS / 3000):
            send("renew", lease_ms=LEASE_MS)

    threading.Thread(target=renew, daemon=True).start()
    try:
        output = handle(base64.b64decode(job["payload_base64"]), lost)
    except Exception as error:
        send("fail", output=traceback.format_exc()[-MAX_OUTPUT:], retry=not isinstance(error, DoNotRetry))
    else:
        send("done", output_base64=base64.b64encode(output[-MAX_OUTPUT:]).decode())
    finally:
        finished.set()


def work(api: str, queues: list[str]) -> None:
    name = f"{socket.gethostname()}:{os.getpid()}"
    lease = {"queues": queues, "worker": name, "lease_ms": LEASE_MS, "wait_ms": WAIT_MS}
    while True:
        for job in post(f"{api}/leases", {**lease, "request_id": str(uuid.uuid4())})["jobs"]:
            run(api, job)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    work(sys.argv[1].rstrip("/"), sys.argv[2:])
