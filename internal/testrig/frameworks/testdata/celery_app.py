"""Celery producer and prefork worker, with Redis as the broker."""
from celery import Celery

import common

app = Celery("frameworks")
if common.SENTINEL_PORTS:
    app.conf.broker_url = ";".join(f"sentinel://127.0.0.1:{port}" for port in common.SENTINEL_PORTS)
    app.conf.broker_transport_options = {"master_name": common.PRIMARY_NAME}
else:
    app.conf.broker_url = f"redis://127.0.0.1:{common.SERVER_PORT}"
app.conf.worker_proc_alive_timeout = 60  # for busy machines
record = app.task(name="record")(common.record)


def add(queue, job_id):
    record.apply_async([job_id], queue=queue, task_id=job_id)


def work(queue):
    # With these features, Celery 5.2 sometimes stops consuming after a reconnect, even without a
    # proxy: https://github.com/celery/celery/issues/8082
    disabled = ["--without-heartbeat", "--without-gossip", "--without-mingle"]
    app.worker_main(["worker", "-Q", queue, "-n", f"{queue}@localhost", "-c", "2", "-l", "info", *disabled])


common.main(add, work)
