# What programs do with redis-py. "kill" on a line asks for a server that is killed and started again.
import os
import threading

import redis

r = redis.Redis(unix_socket_path=os.environ["SOCKET"], decode_responses=True)
r.set("k", "v")
assert r.get("k") == "v" and r.get("none") is None

with r.pipeline(transaction=False) as p:
    for i in range(5000):
        p.incr("count")
        p.set(f"key{i}", i)
    assert p.execute()[-2:] == [5000, True]
assert len(set(r.scan_iter("key*", count=500))) == 5000


def add_ten():
    def add(p):
        n = int(p.get("watched") or 0)
        p.multi()
        p.set("watched", n + 1)

    for _ in range(10):
        r.transaction(add, "watched")


threads = [threading.Thread(target=add_ten) for _ in range(4)]
for t in threads:
    t.start()
for t in threads:
    t.join()
assert r.get("watched") == "40"

threading.Timer(0.1, lambda: r.rpush("q", "x")).start()
assert r.blpop("q", timeout=60) == ("q", "x")
assert r.blpop("q", timeout=0.1) is None

s = r.pubsub()
s.subscribe("c")
assert s.get_message(timeout=60)["type"] == "subscribe"
r.publish("c", "hi")
assert s.get_message(timeout=60)["data"] == "hi"

large = "x" * (8 << 20)
r.set("large", large)
assert r.get("large") == large
assert r.register_script("return {KEYS[1], ARGV[1]}")(keys=["a"], args=["b"]) == ["a", "b"]

print("kill", flush=True)
input()
assert r.incr("count") == 5001
assert r.get("large") == large
try:
    s.get_message(timeout=60)
except redis.ConnectionError:  # as without fdproxy; the next call subscribes again
    assert s.get_message(timeout=60)["type"] == "subscribe"
r.publish("c", "again")
assert s.get_message(timeout=60)["data"] == "again"
print("done")
