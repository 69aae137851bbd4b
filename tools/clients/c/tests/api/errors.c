// The code and the effect of each error. tests/scenarios has the result that was not kept.

#include "harness.h"

#include <arpa/inet.h>
#include <poll.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

// The numbers are those of docs/reference/protocol.md.
#define REFUSED(error, code, number)                                                                                   \
    do {                                                                                                               \
        quoin_error *refusal = (error);                                                                                \
        CHECK(quoin_error_server_code(refusal) == (number));                                                           \
        FAILS(refusal, code);                                                                                          \
    } while (false)

static const char large[2'000'000];

static void refusals_have_the_code_of_the_server(void) {
    const int64_t revision = quoin_result_revision(CALL(quoin_put(T("refused"), T("text"))));
    REFUSED(attempt(quoin_add(T("refused"), 1)), QUOIN_REFUSED, 26);
    REFUSED(attempt(quoin_with_revision(quoin_get(T("refused")), revision + 1000)), QUOIN_REFUSED, 10);
    REFUSED(attempt(quoin_with_lease(quoin_put(T("refused"), T("")), 12345)), QUOIN_LEASE_NOT_FOUND, 13);
    REFUSED(attempt(quoin_lease_revoke(12345)), QUOIN_LEASE_NOT_FOUND, 13);
    FAILS(attempt(quoin_lease_renew(12345)), QUOIN_LEASE_NOT_FOUND);
    FAILS(attempt(quoin_put(T("refused"), (quoin_bytes){large, sizeof large})), QUOIN_INVALID_ARGUMENT);
    CHECK(only_pair(CALL(quoin_get(T("refused")))).version == 1);
}

static void compacted_history_is_reported(void) {
    const int64_t old = quoin_result_revision(CALL(quoin_put(T("compacted"), T(""))));
    CALL(quoin_put(T("compacted"), T("")));
    CALL(quoin_compact(old + 1));
    REFUSED(attempt(quoin_with_revision(quoin_get(T("compacted")), old)), QUOIN_COMPACTED, 9);

    // The server may create the watch before it ends it.
    quoin_result *result = nullptr;
    quoin_error *error = call_with(client, quoin_with_revision(quoin_watch_key(T("compacted")), old), &result);
    if (error == nullptr) {
        quoin_watch *watch = quoin_result_take_watch(result);
        FAILS(attempt(quoin_watch_next(watch)), QUOIN_COMPACTED);
        error = attempt(quoin_watch_next(watch));
        quoin_watch_free(watch);
    }
    FAILS(error, QUOIN_COMPACTED);
    quoin_result_free(result);
}

static void a_full_store_refuses_writes(void) {
    const Server full = start_server("--quota-backend-bytes=1");
    quoin_client *writer = connect_to(full.url, nullptr);
    REFUSED(call_with(writer, quoin_put(T("key"), (quoin_bytes){large, 100'000}), nullptr), QUOIN_NO_SPACE, 11);
    quoin_client_free(writer);
    kill_server(&full);
}

static void a_write_without_a_server_has_no_effect(void) {
    // This socket never listens, and keeps others from using its port.
    const int closed = socket(AF_INET, SOCK_STREAM, 0);
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t size = sizeof address;
    CHECK(closed >= 0 && bind(closed, (struct sockaddr *)&address, size) == 0);
    CHECK(getsockname(closed, (struct sockaddr *)&address, &size) == 0);
    char endpoints[128];
    snprintf(endpoints, sizeof endpoints, "127.0.0.1:%u", ntohs(address.sin_port));

    quoin_options *options = quoin_options_new();
    quoin_options_set_deadline_ms(options, SHORT_MS);
    quoin_client *lonely = nullptr;
    OK(quoin_client_new(endpoints, options, &lonely));
    quoin_options_free(options);
    quoin_error *error = nullptr;
    // On a busy machine, the deadline may pass before an attempt to connect has failed.
    while (quoin_error_code(error = call_with(lonely, quoin_put(T("key"), T("")), nullptr)) != QUOIN_UNAVAILABLE) {
        FAILS(error, QUOIN_DEADLINE_EXCEEDED);
    }
    FAILS(error, QUOIN_UNAVAILABLE);
    quoin_client_free(lonely);

    snprintf(endpoints, sizeof endpoints, "127.0.0.1:%u,%s", ntohs(address.sin_port), server.url);
    options = quoin_options_new();
    quoin_options_set_connections(options, 2);
    quoin_options_set_connect_timeout_ms(options, LONG_MS);
    quoin_client *second_choice = connect_to(endpoints, options);
    OK(call_with(second_choice, quoin_put(T("key"), T("")), nullptr));
    quoin_client_free(second_choice);
    close(closed);
}

// Makes a call on an open connection, while the server stands still.
static quoin_error *attempt_in_silence(quoin_request *request) {
    CALL(quoin_put(T("silent"), T("")));
    freeze(&server);
    quoin_error *error = attempt(quoin_with_deadline_ms(request, SHORT_MS));
    resume(&server);
    return error;
}

static void only_a_write_to_a_silent_server_is_in_doubt(void) {
    FAILS(attempt_in_silence(quoin_get(T("silent"))), QUOIN_DEADLINE_EXCEEDED);
    quoin_error *error = nullptr;
    // On a busy machine, the deadline may pass before the write is sent.
    while (quoin_error_effect(error = attempt_in_silence(quoin_put(T("silent"), T("")))) == QUOIN_NO_EFFECT) {
        FAILS(error, QUOIN_DEADLINE_EXCEEDED);
    }
    IN_DOUBT(error, QUOIN_DEADLINE_EXCEEDED);
}

static void wait_until_reads_give(const quoin_cache *cache, quoin_code wanted) {
    for (quoin_code code = QUOIN_INTERNAL; code != wanted; poll(nullptr, 0, 5)) {
        quoin_result *result = nullptr;
        quoin_error *error = quoin_cache_get(cache, T("stale/key"), &result);
        code = quoin_error_code(error);
        CHECK(code == QUOIN_OK || code == QUOIN_STALE);
        quoin_error_free(error);
        quoin_result_free(result);
    }
}

static void a_cache_is_stale_while_its_server_is_silent(void) {
    quoin_cache *cache = quoin_result_take_cache(CALL(quoin_cache_prefix(T("stale/"), 2 * SHORT_MS)));
    freeze(&server);
    wait_until_reads_give(cache, QUOIN_STALE);
    quoin_result *result = nullptr;
    FAILS(quoin_cache_list(cache, &result), QUOIN_STALE);
    resume(&server);
    wait_until_reads_give(cache, QUOIN_OK);
    quoin_cache_free(cache);
}

void test_errors(void) {
    refusals_have_the_code_of_the_server();
    compacted_history_is_reported();
    a_full_store_refuses_writes();
    a_write_without_a_server_has_no_effect();
    only_a_write_to_a_silent_server_is_in_doubt();
    a_cache_is_stale_while_its_server_is_silent();
}
