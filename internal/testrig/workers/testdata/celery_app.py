"""Celery's prefork worker and client."""
import ast
import json
from typing import Any, Dict, List

from celery import Celery, Task
from kombu.exceptions import OperationalError

import common
from common import QUEUE, SETTINGS, Request

app = Celery("workers", broker=common.URL, backend=None if SETTINGS["volume"] else common.URL)
app.conf.worker_proc_alive_timeout = 60  # for busy machines
if SETTINGS["prefix"]:
    app.conf.broker_transport_options["global_keyprefix"] = SETTINGS["prefix"]
if SETTINGS["prioritySep"]:
    app.conf.broker_transport_options.update(sep=SETTINGS["prioritySep"], priority_steps=list(range(10)))


@app.task(name="record", bind=True)
def record(task: Task, /, *args: Any, **kwargs: Any) -> None:
    request = task.request
    common.record(request.id, args, kwargs, [request.get("argsrepr"), request.get("kwargsrepr")], request.eta)


@app.task(name="literals", bind=True)
def literals(task: Task, /, *args: Any, **kwargs: Any) -> None:
    """Records what Python reads from the texts for monitors, in place of the arguments."""
    shown = [task.request.get("argsrepr"), task.request.get("kwargsrepr")]
    common.record(task.request.id, ast.literal_eval(shown[0]), ast.literal_eval(shown[1]), shown)


@app.task(name="fail", bind=True, max_retries=2)
def fail(task: Task, *args: Any) -> None:
    common.record(task.request.id, args, {})
    raise task.retry(exc=RuntimeError("failed on purpose"), countdown=0)


@app.task(name="hold", bind=True)
def hold(task: Task, *args: Any) -> None:
    common.record(task.request.id, args, {})
    common.hold()


def view(job: Dict[str, Any]) -> Dict[str, Any]:
    return {"id": job["id"], "task": job["name"], "args": job["args"], "kwargs": job["kwargs"]}


class Operations:
    """Each method answers the request of the same name."""

    def add(self, request: Request) -> str:
        with app.connection_for_write() as connection:
            return app.send_task(
                request["task"], request.get("args"), request.get("kwargs"), queue=QUEUE, connection=connection,
                task_id=request.get("id"), eta=common.due(request) if "due" in request else None,
                time_limit=request.get("timeout"), priority=SETTINGS["priority"] or None,
            ).id

    def bulk(self, request: Request) -> int:
        errors = 0
        with app.producer_or_acquire() as producer:
            for line in common.job_lines() * request["passes"]:
                try:
                    record.apply_async((json.loads(line),), queue=QUEUE, producer=producer)
                except OperationalError:
                    errors += 1
        return errors

    def list(self, request: Request) -> List[Dict[str, Any]]:
        if request["state"] == "failed":
            prefix = app.backend.task_keyprefix
            results = [app.AsyncResult(key[len(prefix):].decode()) for key in app.backend.client.keys(prefix + b"*")]
            return [{"id": r.id, "error": type(r.result).__name__} for r in results if r.failed()]
        workers = app.control.inspect(limit=1, timeout=60)
        if request["state"] == "scheduled":
            return [view(job["request"]) for jobs in workers.scheduled().values() for job in jobs]
        return [view(job) for jobs in workers.active().values() for job in jobs]

    def count(self, _: Request) -> int:
        with app.connection_for_write() as connection:
            return connection.default_channel.queue_declare(QUEUE).message_count

    def purge(self, _: Request) -> int:
        with app.connection_for_write() as connection:
            return connection.default_channel.queue_purge(QUEUE)

    def delete(self, request: Request) -> None:
        app.control.revoke(request["id"], reply=True, limit=1, timeout=60)

    def result(self, request: Request) -> str:
        return app.AsyncResult(request["id"]).state


def work() -> None:
    app.worker_main([
        "worker", "-Q", QUEUE, "-n", "worker@localhost", "-c", str(SETTINGS["concurrency"]),
        "--without-heartbeat", "--without-gossip", "--without-mingle",
    ])


common.main(work, Operations())
