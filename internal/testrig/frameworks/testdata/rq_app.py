"""RQ producer and forking worker."""
from redis import Redis, Sentinel
from rq import Queue, Worker

import common

if common.SENTINEL_PORTS:
    sentinel = Sentinel([("127.0.0.1", port) for port in common.SENTINEL_PORTS])
    connection = sentinel.master_for(common.PRIMARY_NAME)
else:
    connection = Redis("127.0.0.1", common.SERVER_PORT)


def add(queue, job_id):
    Queue(queue, connection=connection).enqueue(common.record, job_id, job_id=job_id)


def work(queue):
    Worker([queue], connection=connection).work()


common.main(add, work)
