"""RQ's worker and client."""
import json
from typing import Any, Dict, List

import redis
import rq
from rq.job import Job
from rq.serializers import JSONSerializer

import common
from common import QUEUE, SETTINGS, Request

connection = redis.Redis.from_url(common.URL)
serializer = JSONSerializer if SETTINGS["json"] else None
queue = rq.Queue(QUEUE, connection=connection, serializer=serializer)
holders = {"waiting": queue, "scheduled": queue.scheduled_job_registry, "failed": queue.failed_job_registry}


def fetch(job_id: str) -> Job:
    return Job.fetch(job_id, connection=connection, serializer=serializer)


def view(job: Job) -> Dict[str, Any]:
    error = (job.exc_info or "").strip().split("\n")[-1]
    return {"id": job.id, "task": job.func_name, "args": job.args, "kwargs": job.kwargs, "error": error}


class Operations:
    """Each method answers the request of the same name."""

    def add(self, request: Request) -> str:
        options = {
            "args": tuple(request.get("args", ())), "kwargs": request.get("kwargs", {}), "job_id": request.get("id"),
            "job_timeout": request.get("timeout"),
            "retry": rq.Retry(request["tries"] - 1) if request.get("tries", 1) > 1 else None,
        }
        if "due" in request:
            return queue.enqueue_at(common.due(request), request["task"], **options).id
        return queue.enqueue(request["task"], **options).id

    def bulk(self, request: Request) -> int:
        lines, errors = common.job_lines(), 0
        for _ in range(request["passes"]):
            try:
                queue.enqueue_many([queue.prepare_data("rq_tasks.record", (json.loads(line),)) for line in lines])
            except redis.RedisError:
                errors += len(lines)
        return errors

    def list(self, request: Request) -> List[Dict[str, Any]]:
        return [view(fetch(job_id)) for job_id in holders[request["state"]].get_job_ids()]

    def count(self, request: Request) -> int:
        return holders[request["state"]].count

    def queues(self, _: Request) -> List[str]:
        return [q.name for q in rq.Queue.all(connection=connection)]

    def retry(self, request: Request) -> None:
        queue.failed_job_registry.requeue(fetch(request["id"]))

    def delete(self, request: Request) -> None:
        fetch(request["id"]).delete()


def work() -> None:
    if SETTINGS["volume"]:  # This worker does not fork, and deletes each job that it has finished.
        rq.SimpleWorker([queue], connection=connection, default_result_ttl=0).work(logging_level="WARNING")
    else:
        rq.Worker([queue], connection=connection, serializer=serializer).work(with_scheduler=True)


if __name__ == "__main__":
    common.main(work, Operations())
