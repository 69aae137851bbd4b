"""Uses etcd3gw (JSON gateway): python_gateway.py HOST:PORT. Prints each successful step.

tests/conformance/users/clients.rs describes the variable LOGIN.
"""

import os
import base64
import sys
import threading
import time

import etcd3gw

host, port = sys.argv[1].split(",")[-1].rsplit(":", 1)
pki = os.environ.get("CERTIFICATES")
tls = {"ca_cert": f"{pki}/ca", "cert_cert": f"{pki}/cert", "cert_key": f"{pki}/key"} if pki else {}
etcd = etcd3gw.client(host=host, port=int(port), protocol="https" if pki else "http", timeout=120, **tls)
# The variables for the authorities of this machine would replace the file.
etcd.session.trust_env = False


def same(came, due):
    if came != due:
        raise AssertionError(f"{came!r} came, due was {due!r}")


def keys():
    same(etcd.put("gw/a", "1"), True)
    same(etcd.get("gw/a"), [b"1"])
    [(value, about)] = etcd.get("gw/a", metadata=True)
    same((value, about["key"], about["version"]), (b"1", b"gw/a", "1"))
    same(etcd.create("gw/a", "2"), False)
    same(etcd.replace("gw/a", "1", "2"), True)
    same(etcd.replace("gw/a", "1", "3"), False)
    for n in range(5):
        etcd.put(f"gw/r/{n}", str(n))
    found = [value for value, _ in etcd.get_prefix("gw/r/", sort_order="descend", sort_target="key")]
    same(found, [b"4", b"3", b"2", b"1", b"0"])
    same(etcd.delete_prefix("gw/r/"), True)
    same(etcd.get_prefix("gw/r/"), [])
    same(etcd.delete("gw/none"), False)


def transactions():
    key = base64.b64encode(b"gw/t").decode()
    put = {"request_put": {"key": key, "value": key}}
    answer = etcd.transaction({"compare": [{"key": key, "result": "EQUAL", "target": "VERSION", "version": 0}],
                               "success": [put], "failure": []})
    same(answer["succeeded"], True)
    answer = etcd.transaction({"compare": [{"key": key, "result": "EQUAL", "target": "VALUE", "value": "AAAA"}],
                               "success": [put], "failure": [{"request_range": {"key": key}}]})
    same(answer["responses"][0]["response_range"]["kvs"][0]["value"], key)


def leases():
    lease = etcd.lease(ttl=30)
    etcd.put("gw/l", "1", lease=lease)
    same(lease.keys(), [b"gw/l"])
    same(lease.ttl() > 20, True)
    same(lease.refresh(), 30)
    same(lease.revoke(), True)
    same(etcd.get("gw/l"), [])


def watches():
    etcd.put("gw/w/a", "0")
    events, cancel = etcd.watch_prefix("gw/w/")
    told = []
    try:
        # The writer repeats its puts, because events before the watch exists are not sent.
        stop = threading.Event()

        def write():
            n = 0
            while not stop.wait(0.05):
                n += 1
                etcd.put("gw/w/a", str(n))
            etcd.delete("gw/w/a")

        writer = threading.Thread(target=write)
        writer.start()
        for event in events:
            told.append((event.get("type", "PUT"), event["kv"].get("value")))
            if len(told) == 5:
                stop.set()
            if told[-1][0] == "DELETE":
                break
        writer.join()
    finally:
        cancel()
    numbers = [int(value) for kind, value in told if kind == "PUT"]
    same(numbers, list(range(numbers[0], numbers[0] + len(numbers))))
    same(len(numbers) >= 5, True)


def locks():
    with etcd.lock("gw/lock", ttl=120) as held:
        same(held.is_acquired(), True)
        same(etcd.lock("gw/lock", ttl=120).acquire(), False)


def member():
    same(etcd.status()["version"].startswith("3.7."), True)
    same(len(etcd.members()), 1)


def log_in(password):
    """This client knows no users, so its caller has to obtain the token, and to renew it."""
    answer = etcd.post(etcd.get_url("/auth/authenticate"), json={"name": "app", "password": password})
    etcd.session.headers["Authorization"] = answer["token"]


def refused(text, call):
    try:
        call()
    except etcd3gw.exceptions.Etcd3Exception as error:
        same(text in error.detail_text, True)
    else:
        raise AssertionError(f"no error: {text}")


def refusals():
    refused("permission denied", lambda: etcd.get("secret"))
    refused("authentication failed", lambda: log_in("wrong"))


def expiry():
    time.sleep(int(os.environ["PAUSE_SECONDS"]))
    refused("invalid auth token", lambda: etcd.get("gw/a"))


steps = (keys, transactions, leases, watches, locks, member)
if login := os.environ.get("LOGIN"):
    steps = (expiry,) if login == "expiring" else (transactions, leases, watches, refusals)
    if not pki:
        log_in("app-password")
for step in steps:
    step()
    print("ok etcd3gw:", step.__name__, flush=True)
