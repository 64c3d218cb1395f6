"""Shared by the Celery and RQ programs. ../doc.go describes the interface."""
import os
import sys
import time

SERVER_PORT = int(os.environ["SERVER_PORT"])
SENTINEL_PORTS = [int(port) for port in os.environ["SENTINEL_PORTS"].split()]
PRIMARY_NAME = os.environ["PRIMARY_NAME"]


def record(job_id):
    if os.path.exists("hold"):
        open("held", "w").close()
    while os.path.exists("hold"):
        time.sleep(0.05)
    time.sleep(0.005)
    with open("ran", "a") as ran:
        ran.write(job_id + "\n")


def main(add, work):
    if sys.argv[1] == "work":
        work(sys.argv[2])
        return
    for line in sys.stdin:
        try:
            add(*line.split())
            print("ok", flush=True)
        except Exception as error:
            print(repr(error), flush=True)
