"""Calls what docs/reference/quoin.proto declares: python_extensions.py SCENARIO HOST:PORT.

tests/conformance/extensions.rs generates the module quoin_pb2 and starts the server. etcd's own
calls use the generated code of etcd-sdk-python, in the same process.
"""

import json
import struct
import sys
import time
from types import SimpleNamespace

import grpc
import quoin_pb2 as quoin
from pyetcd.etcdrpc import auth_pb2, rpc_pb2, rpc_pb2_grpc

PATIENCE = 120

scenario, address = sys.argv[1:]
channel = grpc.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)])
kv = rpc_pb2_grpc.KVStub(channel)
uncalled = set()


def assert_all_fields_are_declared(message):
    size = message.ByteSize()
    message.DiscardUnknownFields()
    assert message.ByteSize() == size, message


def bind(method):
    """Returns a function that calls a method; its keywords are the fields of the request."""
    request_type = getattr(quoin, method.input_type.name)
    rpc = channel.unary_unary(
        f"/{method.containing_service.full_name}/{method.name}",
        request_serializer=request_type.SerializeToString,
        response_deserializer=getattr(quoin, method.output_type.name).FromString,
    )
    uncalled.add(method.full_name)

    def call(token=None, **fields):
        metadata = [("token", token)] if token else []
        response = rpc(request_type(**fields), metadata=metadata)
        uncalled.discard(method.full_name)
        assert_all_fields_are_declared(response)
        expected = rpc_pb2_grpc.MaintenanceStub(channel).Status(rpc_pb2.StatusRequest(), metadata=metadata)
        for name in ("cluster_id", "member_id", "revision", "raft_term"):
            assert getattr(response.header, name) == getattr(expected.header, name) != 0, response
        return response

    return call


# protoc needs a plugin to write stubs, so they are built from the generated descriptors.
stubs = {
    name: SimpleNamespace(**{method.name: bind(method) for method in service.methods})
    for name, service in quoin.DESCRIPTOR.services_by_name.items()
}
atomic, cluster, pages = stubs["Atomic"], stubs["Cluster"], stubs["Pages"]


def wait_for(attempt):
    deadline = time.monotonic() + PATIENCE
    while not (result := attempt()):
        assert time.monotonic() < deadline, "waited in vain"
        time.sleep(0.02)
    return result


def put(key):
    return kv.Put(rpc_pb2.PutRequest(key=key, value=b"value")).header.revision


def status(with_history):
    """Returns the same response as etcd's message, and as its extension."""
    request = quoin.StatusRequestExtension(with_history=with_history).SerializeToString()
    response = channel.unary_unary("/etcdserverpb.Maintenance/Status")(request)
    return rpc_pb2.StatusResponse.FromString(response), quoin.StatusResponseExtension.FromString(response)


def member_want():
    mode = quoin.MemberWantRequest
    (own,) = cluster.MemberWant(mode=mode.ALSO).members
    (listed,) = rpc_pb2_grpc.ClusterStub(channel).MemberList(rpc_pb2.MemberListRequest()).members
    assert own.name == "default" and own.ID and own.peerURLs and own.clientURLs and not own.isLearner
    assert own.SerializeToString() == listed.SerializeToString()
    # Nothing connects to a vacancy.
    second = quoin.Member(name="second", peerURLs=["http://127.0.0.1:2"])
    third = quoin.Member(name="third", peerURLs=["http://127.0.0.1:3"])
    for how, members, vacancies in [
        (mode.EXACTLY, [own, second], [second]),
        (mode.ALSO, [third], [second, third]),
        (mode.WITHOUT, [second], [third]),
        (mode.EXACTLY, [own], []),
    ]:
        response = cluster.MemberWant(members=members, mode=how)
        assert list(response.members) == [own], response
        assert all(vacancy.ID for vacancy in response.vacancies), response
        found = sorted((vacancy.name, list(vacancy.peerURLs)) for vacancy in response.vacancies)
        assert found == [(vacancy.name, list(vacancy.peerURLs)) for vacancy in vacancies], response


def metrics():
    assert "\netcd_server_has_leader 1\n" in pages.Metrics().text


def prefixes():
    # The server counts calls only while somebody reads the page.
    def count_a_write():
        put(b"app/key")
        return [line for line in map(json.loads, pages.Prefixes().text.splitlines()) if line["writes"]["calls"]]

    assert wait_for(count_a_write)[0]["prefix"] == "YXBwLw=="


def audit():
    # The lines of this key do not fit into one response.
    key = b"k" * 1000
    revisions = [put(key) for _ in range(300)]
    put(b"other")

    def search():
        responses = [pages.Audit(key=key)]
        while (last := responses[-1]).file:
            assert len(responses) < 10, "the search does not end"
            responses.append(pages.Audit(key=key, file=last.file, offset=last.offset))
        records = [json.loads(line) for response in responses for line in response.lines.splitlines()]
        return records[0].get("revision") == revisions[-1] and (responses, records)

    responses, records = wait_for(search)
    assert responses[0].file == 1 and responses[0].offset > 0
    assert [record["event"] for record in records] == ["put"] * len(revisions) + ["open"]
    assert [record["revision"] for record in records[:-1]] == revisions[::-1]


def history():
    wait_for(lambda: status(True)[1].history_id)
    response, extension = status(True)
    assert response.version and response.leader and extension.parent == b""
    assert status(False)[1].history_id == 0


def add() -> None:
    assert atomic.Add(key=b"n", delta=5).sum == 5
    refused = atomic.Add(key=b"n", delta=-6, floor=0)
    assert refused.WhichOneof("result") == "out_of_bounds"
    assert refused.out_of_bounds == quoin.OutOfBounds(key=b"n", value=5)
    assert atomic.Add(key=b"n", delta=1, ceiling=0).out_of_bounds.above_ceiling
    zero = atomic.Add(key=b"n", delta=-5, floor=0, ceiling=0)
    assert (zero.WhichOneof("result"), zero.sum) == ("sum", 0)
    assert kv.Range(rpc_pb2.RangeRequest(key=b"n")).kvs[0].value == b"0"


def append_and_claim() -> None:
    lease = rpc_pb2_grpc.LeaseStub(channel).LeaseGrant(rpc_pb2.LeaseGrantRequest(TTL=600)).ID
    first, second = (atomic.Append(prefix=b"q/", suffix=b"-a", value=b"job", lease=lease) for _ in range(2))
    assert first.key == b"q/%016x-a" % first.header.revision
    marked = atomic.Claim(items=b"q/", marks=b"m/", limit=1, lease=lease)
    assert [(item.key, item.value, item.lease) for item in marked.kvs] == [(first.key, b"job", lease)]
    (mark,) = kv.Range(rpc_pb2.RangeRequest(key=b"m/", range_end=b"m0")).kvs
    assert (mark.key, mark.lease, mark.mod_revision) == (b"m/" + first.key[2:], lease, marked.header.revision)
    for keys in ([second.key], []):
        assert [item.key for item in atomic.Claim(items=b"q/", marks=b"m/", limit=9, delete=True).kvs] == keys


def transaction() -> None:
    put(b"t/item")
    operations = [
        quoin.RequestOp(request_put=quoin.PutRequest(key=b"t/put")),
        quoin.RequestOp(request_range=quoin.RangeRequest(key=b"t/put")),
        quoin.RequestOp(request_delete_range=quoin.DeleteRangeRequest(key=b"t/missing")),
        quoin.RequestOp(request_append=quoin.AppendRequest(prefix=b"t/log/")),
        quoin.RequestOp(request_claim=quoin.ClaimRequest(items=b"t/i", marks=b"t/marks/", limit=1, delete=True)),
        quoin.RequestOp(request_add=quoin.AddRequest(key=b"t/n", delta=1, ceiling=1)),
    ]
    nested = [quoin.RequestOp(request_txn=quoin.TxnRequest(success=operations))]
    missing = quoin.Compare(target=quoin.Compare.VERSION, key=b"t/missing", version=0)
    done = atomic.Txn(compare=[missing], success=nested)
    assert done.succeeded and not done.HasField("out_of_bounds")
    _, read, _, appended, claimed, added = done.responses[0].response_txn.responses
    assert read.response_range.count == added.response_add.sum == 1
    assert appended.response_append.key == b"t/log/%016x" % done.header.revision
    assert claimed.response_claim.kvs[0].key == b"t/item"
    cancelled = atomic.Txn(success=nested)
    assert cancelled.out_of_bounds == quoin.OutOfBounds(key=b"t/n", value=1, above_ceiling=True)
    assert cancelled.header.revision == done.header.revision and not cancelled.responses


def access():
    auth = rpc_pb2_grpc.AuthStub(channel)
    for name in ("root", "reader", "nobody"):
        auth.UserAdd(rpc_pb2.AuthUserAddRequest(name=name, password="secret"))
        auth.RoleAdd(rpc_pb2.AuthRoleAddRequest(name=name))
        auth.UserGrantRole(rpc_pb2.AuthUserGrantRoleRequest(user=name, role=name))
    all_keys = auth_pb2.Permission(key=b"\0", range_end=b"\0")
    auth.RoleGrantPermission(rpc_pb2.AuthRoleGrantPermissionRequest(name="reader", perm=all_keys))
    auth.AuthEnable(rpc_pb2.AuthEnableRequest())
    tokens = {
        name: auth.Authenticate(rpc_pb2.AuthenticateRequest(name=name, password="secret")).token
        for name in ("root", "reader", "nobody")
    }
    for call, fields, allowed in [
        (pages.Metrics, {}, ["root", "reader", "nobody"]),
        (pages.Prefixes, {}, ["root", "reader"]),
        (pages.Audit, {"key": b"other"}, ["root"]),
        (pages.ProfileAccess, {}, ["root"]),
        (pages.RecoveryAccess, {}, ["root"]),
        (atomic.Add, {"key": b"n"}, ["root"]),
        (atomic.Append, {"prefix": b"q/"}, ["root"]),
        (atomic.Claim, {"items": b"q/", "marks": b"m/", "limit": 1, "delete": True}, ["root"]),
        (atomic.Txn, {"success": [quoin.RequestOp(request_add=quoin.AddRequest(key=b"n"))]}, ["root"]),
        (cluster.MemberWant, {"mode": quoin.MemberWantRequest.ALSO}, ["root"]),
    ]:
        for name, token in tokens.items():
            try:
                call(token, **fields)
                code = grpc.StatusCode.OK
            except grpc.RpcError as error:
                code = error.code()
            assert code == (grpc.StatusCode.OK if name in allowed else grpc.StatusCode.PERMISSION_DENIED), (name, code)


def every_method_was_called():
    assert not uncalled, uncalled


def parent():
    response, extension = status(True)
    history_id, branch, revision = struct.unpack("<QQq", extension.parent)
    # This is the id that `archive status` prints for the restored archive.
    assert (history_id, branch) == (0x776160C17472661D, 0)
    assert extension.history_id != history_id
    assert revision == response.header.revision, (revision, response)
    assert status(False)[1].parent == b""


SCENARIOS = {
    "new": [
        member_want,
        metrics,
        prefixes,
        audit,
        history,
        add,
        append_and_claim,
        transaction,
        access,
        every_method_was_called,
    ],
    "restored": [parent],
}

for step in SCENARIOS[scenario]:
    step()
    print("ok", step.__name__)
