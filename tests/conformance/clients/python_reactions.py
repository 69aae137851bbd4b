"""Prints what a Python library hands to an application: python_reactions.py LIBRARY HOST:PORT.

tests/conformance/reactions/application.rs describes the lines of its input and output.
"""

import os
import sys

import etcd3gw
import pyetcd

library = sys.argv[1]
host, port = sys.argv[2].rsplit(":", 1)
user, password = os.environ.get("USER_NAME"), os.environ.get("PASSWORD")


def report(*words):
    # One write keeps the lines of several threads apart.
    sys.stdout.write(" ".join(" ".join(map(str, words)).split()) + "\n")
    sys.stdout.flush()


def connect_over_grpc():
    """Returns a function that creates a watch, and returns the function that cancels it."""
    # This library sends a token only over TLS.
    login = {"ca_cert": os.environ["TLS_AUTHORITY"], "user": user, "password": password} if user else {}
    client = pyetcd.client(host=host, port=int(port), grpc_options=[("grpc.enable_http_proxy", 0)], **login)

    def watch(name, prefix, revision):
        def receive(response):
            if isinstance(response, Exception):
                report(name, "error", type(response).__name__, response)
            elif response is None:
                report(name, "end")
            else:
                for event in response.events:
                    report(name, "event", event.mod_revision)

        watch_id = client.add_watch_prefix_callback(prefix, receive, start_revision=revision, prev_kv=True)
        return lambda: client.cancel_watch(watch_id)

    return watch


def connect_over_json():
    client = etcd3gw.client(host=host, port=int(port), timeout=120)
    client.session.trust_env = False
    if user:
        answer = client.post(client.get_url("/auth/authenticate"), json={"name": user, "password": password})
        client.session.headers["Authorization"] = answer["token"]

    def watch(name, prefix, revision):
        def receive(event):
            report(name, "event", event["kv"]["mod_revision"])

        end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
        return etcd3gw.watch.Watcher(client, prefix, receive, range_end=end, start_revision=revision, prev_kv=True).stop

    return watch


create_watch = {"etcd-sdk-python": connect_over_grpc, "etcd3gw": connect_over_json}[library]()
cancels = {}
for line in sys.stdin:
    command, name, *arguments = line.split()
    if command == "watch":
        cancels[name] = create_watch(name, arguments[0], int(arguments[1]))
    elif command == "cancel":
        cancels.pop(name)()
# The libraries have threads that are no daemons.
os._exit(0)
