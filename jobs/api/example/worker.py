#!/usr/bin/env python3
"""A jobd worker that needs only the standard library. Replace handle() with your own work.

Usage: worker.py http://127.0.0.1:8080 QUEUE...
Set JOBD_API_TOKEN if jobd api runs with --token-file.
On SIGINT or SIGTERM it exits after the current job. If that takes longer than JOBD_STOP_TIMEOUT
seconds (default 20), or after a second signal, it hands the job back without spending a try.
"""
import base64
import http.client
import json
import os
import signal
import socket
import sys
import threading
import time
import traceback
import urllib.error
import urllib.request
import uuid
from typing import Union

LEASE_MS = 30_000
WAIT_MS = 2_000  # a stopping worker finishes this request, so that no job is leased to it unseen
MAX_OUTPUT = 64 * 1024
STOP_TIMEOUT = float(os.environ.get("JOBD_STOP_TIMEOUT", 20))
REPORT_TIMEOUT = 10  # further seconds to reach the API when stopping

stop_at = float("inf")  # the time.monotonic() at which to hand the job back; set by a signal


class DoNotRetry(Exception):
    """Fails the job whatever tries it has left."""


class Snooze(Exception):
    """Snooze(seconds) runs the job again later, without spending a try."""


class RetryAfter(Exception):
    """RetryAfter(seconds) fails this run, with that delay instead of the backoff."""


class LeaseLost(Exception):
    """The job was canceled, timed out or went to another worker."""


def handle(payload: bytes, lost: threading.Event) -> Union[bytes, str, None]:
    """Runs at least once per job, and returns its output, if any. Long work should stop when lost is set."""
    try:
        return payload.decode().upper().encode()
    except UnicodeDecodeError as error:
        raise DoNotRetry("the payload is not UTF-8") from error


def stop(*_: object) -> None:
    global stop_at
    stop_at = min(stop_at, time.monotonic() + (0 if stopping() else STOP_TIMEOUT))


def stopping() -> bool:
    return stop_at != float("inf")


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
            if error.code not in (408, 429, 502, 503, 504):
                raise RuntimeError(f"{error}: {error.read().decode()}") from None
            print(f"retrying: {error}", file=sys.stderr)
        except (OSError, http.client.HTTPException) as error:
            print(f"retrying: {error}", file=sys.stderr)
        if stopping() and url.endswith("/leases"):
            return {"jobs": []}
        if time.monotonic() > stop_at + REPORT_TIMEOUT:
            sys.exit("stopped without reaching the API; the job runs again when its lease expires")
        time.sleep(1)


def as_bytes(output: object) -> bytes:
    if output is None:
        return b""
    if isinstance(output, str):
        return output.encode(errors="surrogatepass")
    if isinstance(output, (bytes, bytearray, memoryview)):
        return bytes(output)
    # A retry would repeat the work. But the job may not be done either: a coroutine has not run.
    raise DoNotRetry(f"handle returned {type(output).__name__}: want bytes, str or None")


def stored(output: bytes) -> dict:
    """One byte too many makes the API mark the output as truncated."""
    return {"output_base64": base64.b64encode(output[-MAX_OUTPUT - 1 :]).decode()}


def attempt(job: dict, lost: threading.Event) -> tuple[str, dict]:
    """Calls the handler and returns the request that reports its outcome."""
    try:
        output = as_bytes(handle(base64.b64decode(job["payload_base64"]), lost))
        return "done", stored(output)
    except Snooze as snooze:
        return "snooze", {"delay_ms": round(snooze.args[0] * 1000)}
    except Exception as error:
        fields = {"output": traceback.format_exc()[-MAX_OUTPUT - 1 :], "retry": not isinstance(error, DoNotRetry)}
        if isinstance(error, RetryAfter):
            fields["retry_after_ms"] = round(error.args[0] * 1000)
        return "fail", fields


def run(api: str, job: dict) -> None:
    """Handles one job in a thread, while another renews its lease."""
    finished, lost = threading.Event(), threading.Event()
    outcome = []

    def send(verb: str, fields: dict) -> None:
        try:
            post(f"{api}/job/{verb}?id={job['url_id']}", {"token": job["token"], **fields})
        except LeaseLost:
            lost.set()

    def renew() -> None:
        while not lost.is_set() and not finished.wait(LEASE_MS / 3000):
            send("renew", {"lease_ms": LEASE_MS})

    if stopping():
        send("release", {})
        return
    threading.Thread(target=renew, daemon=True).start()
    handler = threading.Thread(target=lambda: outcome.extend(attempt(job, lost)), daemon=True)
    handler.start()
    while handler.is_alive() and time.monotonic() < stop_at:
        handler.join(0.1)
    if handler.is_alive():
        lost.set()
        handler.join(1)  # time to clean up; its result may be partial
        send("release", {})
    else:
        send(*(outcome or ("fail", {"output": "the handler exited without a result"})))
    finished.set()


def lease(api: str, queues: list[str], wait_ms: int) -> list[dict]:
    name = f"{socket.gethostname()}:{os.getpid()}"
    body = {"queues": queues, "worker": name, "lease_ms": LEASE_MS, "wait_ms": wait_ms, "request_id": str(uuid.uuid4())}
    return post(f"{api}/leases", body)["jobs"]


def work(api: str, queues: list[str]) -> None:
    signal.signal(signal.SIGINT, stop)
    signal.signal(signal.SIGTERM, stop)
    while not stopping():
        for job in lease(api, queues, WAIT_MS):
            run(api, job)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    work(sys.argv[1].rstrip("/"), sys.argv[2:])
