// Calls etcd's Range through gRPC's generic stub, so that the build needs neither etcd's .proto files nor protobuf.

#include "grpc.h"

#include <err.h>

#include <cstdint>
#include <cstdlib>
#include <string>
#include <string_view>

#include <grpcpp/generic/generic_stub.h>
#include <grpcpp/grpcpp.h>

struct etcd_client {
    grpc::GenericStub stub;
    grpc::CompletionQueue queue;
    // The stub takes a std::string, which would otherwise be allocated for each call.
    std::string method = "/etcdserverpb.KV/Range";
};

namespace {

// The tag of a protobuf field is its number, followed by three bits for its wire type.
constexpr uint64_t wire_type_mask = 7;
constexpr uint64_t length_delimited = 2;
constexpr uint64_t range_request_key = 1 << 3 | length_delimited;
constexpr uint64_t range_response_kvs = 2 << 3 | length_delimited;
constexpr uint64_t key_value_value = 5 << 3 | length_delimited;

grpc::ByteBuffer range_request(std::string_view key) {
    std::string bytes = {static_cast<char>(range_request_key), static_cast<char>(key.size())};
    bytes += key;
    const grpc::Slice slice(bytes);
    return {&slice, 1};
}

// Removes the first bytes of a message, and returns them.
std::string_view take(std::string_view &message, size_t size) {
    if (size > message.size()) {
        errx(EXIT_FAILURE, "the response to a get ends within a field");
    }
    const std::string_view bytes = message.substr(0, size);
    message.remove_prefix(size);
    return bytes;
}

uint64_t take_varint(std::string_view &message) {
    uint64_t number = 0;
    for (unsigned shift = 0; shift < 64; shift += 7) {
        const uint64_t byte = static_cast<uint8_t>(take(message, 1).front());
        number |= (byte & 0x7f) << shift;
        if (byte < 0x80) {
            return number;
        }
    }
    errx(EXIT_FAILURE, "the response to a get has a varint of more than ten bytes");
}

// Returns the bytes of the first field with this tag; a missing field is empty. All fields of a RangeResponse and a
// KeyValue are varints or length-delimited.
std::string_view field_of(std::string_view message, uint64_t wanted_tag) {
    while (!message.empty()) {
        const uint64_t tag = take_varint(message);
        const uint64_t value_or_length = take_varint(message);
        if ((tag & wire_type_mask) == length_delimited) {
            const std::string_view bytes = take(message, value_or_length);
            if (tag == wanted_tag) {
                return bytes;
            }
        }
    }
    return {};
}

size_t value_size(const grpc::ByteBuffer &range_response) {
    grpc::Slice slice;
    if (!range_response.DumpToSingleSlice(&slice).ok()) {
        errx(EXIT_FAILURE, "the response to a get has no message");
    }
    const std::string_view message(reinterpret_cast<const char *>(slice.begin()), slice.size());
    return field_of(field_of(message, range_response_kvs), key_value_value).size();
}

} // namespace

etcd_client *etcd_client_new(const char *endpoint) {
    grpc::ChannelArguments arguments;
    // With http_proxy in the environment, gRPC would use that proxy even for loopback.
    arguments.SetInt(GRPC_ARG_ENABLE_HTTP_PROXY, 0);
    const auto channel = grpc::CreateCustomChannel(endpoint, grpc::InsecureChannelCredentials(), arguments);
    return new etcd_client{.stub = grpc::GenericStub(channel), .queue = grpc::CompletionQueue()};
}

// As in a synchronous stub, the calling thread itself polls the socket while it waits.
size_t etcd_client_get(etcd_client *client, const char *key, size_t key_size) {
    grpc::ClientContext context;
    grpc::ByteBuffer response;
    grpc::Status status;
    const grpc::ByteBuffer request = range_request({key, key_size});
    const auto call = client->stub.PrepareUnaryCall(&context, client->method, request, &client->queue);
    call->StartCall();
    call->Finish(&response, &status, client);
    void *tag = nullptr;
    bool has_finished = false;
    if (!client->queue.Next(&tag, &has_finished) || !has_finished) {
        errx(EXIT_FAILURE, "gRPC's completion queue has ended during a get");
    }
    if (!status.ok()) {
        errx(EXIT_FAILURE, "a get over gRPC failed: %s", status.error_message().c_str());
    }
    return value_size(response);
}

void etcd_client_free(etcd_client *client) {
    delete client;
}
