// Null pointers and bad arguments. ../run checks that this file calls every function of the header.

#include "harness.h"

#include <string.h>

static const quoin_bytes KEY = {"arguments/key", 13};
static const quoin_bytes OTHER = {"arguments/other", 15};

static void accessors_accept_null(void) {
    CHECK(strlen(quoin_version()) >= strlen("0.0.0"));
    CHECK(quoin_error_code(nullptr) == QUOIN_OK && quoin_error_effect(nullptr) == QUOIN_NO_EFFECT);
    CHECK(quoin_error_server_code(nullptr) == 0 && strcmp(quoin_error_message(nullptr), "") == 0);
    CHECK(quoin_hold_lease(nullptr) == 0 && quoin_hold_fence(nullptr) == 0);
    // 0 would be the standard input.
    CHECK(quoin_loop_fd(nullptr) == -1);
    CHECK(quoin_result_revision(nullptr) == 0);
}

// Null has nothing, and neither has the result of a put.
static void expect_empty(quoin_result *result) {
    CHECK(quoin_result_pair_count(result) == 0 && quoin_result_pair(result, 0).key.size == 0);
    CHECK(quoin_result_count(result) == 0 && !quoin_result_has_more(result) && !quoin_result_succeeded(result));
    CHECK(quoin_result_sum(result) == 0 && quoin_result_key(result).size == 0);
    CHECK(quoin_result_lease(result) == 0 && quoin_result_ttl(result) == 0);
    CHECK(quoin_result_operation_count(result) == 0 && quoin_result_operation(result, 0) == nullptr);
    CHECK(quoin_result_event_count(result) == 0 && quoin_result_event(result, 0).pair.key.size == 0);
    CHECK(quoin_result_take_watch(result) == nullptr && quoin_result_take_hold(result) == nullptr);
    CHECK(quoin_result_take_cache(result) == nullptr);
}

// The test is that nothing crashes, and that the consumed requests do not leak.
static void functions_without_a_result_accept_null(void) {
    quoin_cache_free(nullptr);
    quoin_client_free(nullptr);
    quoin_error_free(nullptr);
    quoin_hold_free(nullptr);
    quoin_loop_free(nullptr);
    quoin_options_free(nullptr);
    quoin_request_free(nullptr);
    quoin_result_free(nullptr);
    quoin_watch_free(nullptr);
    quoin_options_set_deadline_ms(nullptr, 1);
    quoin_options_set_connect_timeout_ms(nullptr, 1);
    quoin_options_set_connections(nullptr, 1);
    quoin_options_set_user(nullptr, "user", "password");
    quoin_options_set_tls(nullptr, nullptr);
    quoin_options_set_certificate(nullptr, "certificate", "key");
    quoin_options_set_server_name(nullptr, "name");
    quoin_txn_if(nullptr, KEY, QUOIN_VERSION, QUOIN_EQUAL, 0);
    quoin_txn_if_value(nullptr, KEY, QUOIN_EQUAL, KEY);
    quoin_txn_if_held(nullptr, nullptr);
    quoin_txn_then(nullptr, quoin_get(KEY));
    quoin_txn_else(nullptr, quoin_get(KEY));
    quoin_request_free(quoin_lock(KEY, LONG_SECONDS));
    quoin_request_free(quoin_get(T(nullptr)));
}

static void calls_refuse_null(void) {
    INVALID(quoin_call(nullptr, quoin_get(KEY), nullptr), "client");
    INVALID(quoin_call(client, nullptr, nullptr), "request");
    INVALID(quoin_loop_new(nullptr), "loop");
    quoin_loop *loop = nullptr;
    OK(quoin_loop_new(&loop));
    INVALID(quoin_submit(nullptr, client, quoin_get(KEY), 1), "loop");
    INVALID(quoin_submit(loop, nullptr, quoin_get(KEY), 1), "client");
    INVALID(quoin_submit(loop, client, nullptr, 1), "request");
    INVALID(quoin_loop_cancel(nullptr, 1), "loop");

    // A refused poll loses no completion.
    OK(quoin_submit(loop, client, quoin_get(KEY), 2));
    CHECK(is_readable(loop, -1));
    quoin_completion completion;
    size_t count = 0;
    INVALID(quoin_loop_poll(nullptr, &completion, 1, &count), "loop");
    INVALID(quoin_loop_poll(loop, nullptr, 1, &count), "completions");
    INVALID(quoin_loop_poll(loop, &completion, 1, nullptr), "count");
    completion = next_completion(loop);
    CHECK(completion.tag == 2);
    OK(completion.error);
    quoin_result_free(completion.result);
    quoin_loop_free(loop);
}

// Creates a client with options that one call of a setter makes bad.
#define REFUSED_OPTION(word, setter, ...)                                                                              \
    do {                                                                                                               \
        quoin_options *options = quoin_options_new();                                                                  \
        setter(options, __VA_ARGS__);                                                                                  \
        quoin_client *refused = nullptr;                                                                               \
        INVALID(quoin_client_new(server.url, options, &refused), word);                                                \
        CHECK(refused == nullptr);                                                                                     \
        quoin_options_free(options);                                                                                   \
    } while (false)

static void a_client_refuses_bad_options(void) {
    quoin_client *created = nullptr;
    INVALID(quoin_client_new(nullptr, nullptr, &created), "endpoints");
    INVALID(quoin_client_new("", nullptr, &created), "endpoint");
    INVALID(quoin_client_new("\xff", nullptr, &created), "endpoint");
    INVALID(quoin_client_new(server.url, nullptr, nullptr), "client");
    REFUSED_OPTION("deadline", quoin_options_set_deadline_ms, 0);
    REFUSED_OPTION("timeout", quoin_options_set_connect_timeout_ms, 0);
    REFUSED_OPTION("connections", quoin_options_set_connections, 0);
    REFUSED_OPTION("connections", quoin_options_set_connections, UINT32_MAX);
    REFUSED_OPTION("user", quoin_options_set_user, nullptr, "password");
    REFUSED_OPTION("password", quoin_options_set_user, "user", nullptr);
    REFUSED_OPTION("missing.crt", quoin_options_set_tls, "missing.crt");
    REFUSED_OPTION("certificate", quoin_options_set_certificate, nullptr, "pki/client.key");
    REFUSED_OPTION("key", quoin_options_set_certificate, "pki/client.crt", nullptr);
    REFUSED_OPTION("name", quoin_options_set_server_name, nullptr);
}

static void the_longest_times_do_not_overflow(void) {
    quoin_options *options = quoin_options_new();
    quoin_options_set_deadline_ms(options, UINT64_MAX);
    quoin_options_set_connect_timeout_ms(options, UINT64_MAX);
    quoin_client *patient = nullptr;
    OK(quoin_client_new(server.url, options, &patient));
    quoin_options_free(options);
    OK(call_with(patient, quoin_put(KEY, KEY), nullptr));
    OK(call_with(patient, quoin_keep_lease(LONG_SECONDS), nullptr));
    quoin_client_free(patient);
    CALL(quoin_with_deadline_ms(quoin_get(KEY), UINT64_MAX));
    CALL(quoin_with_deadline_ms(quoin_cache_prefix(KEY, UINT64_MAX), UINT64_MAX));
}

static quoin_request *txn_with(quoin_request *operation) {
    quoin_request *txn = quoin_txn();
    quoin_txn_else(txn, operation);
    return txn;
}

static void requests_refuse(quoin_bytes bad) {
    INVALID(attempt(quoin_get(bad)), "key");
    INVALID(attempt(quoin_get_prefix(bad)), "prefix");
    INVALID(attempt(quoin_get_range(bad, KEY)), "key");
    INVALID(attempt(quoin_get_range(KEY, bad)), "end");
    INVALID(attempt(quoin_delete(bad)), "key");
    INVALID(attempt(quoin_delete_prefix(bad)), "prefix");
    INVALID(attempt(quoin_delete_range(bad, KEY)), "key");
    INVALID(attempt(quoin_delete_range(KEY, bad)), "end");
    INVALID(attempt(quoin_put(bad, KEY)), "key");
    INVALID(attempt(quoin_put(KEY, bad)), "value");
    INVALID(attempt(quoin_add(bad, 1)), "key");
    INVALID(attempt(quoin_append(bad, KEY, KEY)), "prefix");
    INVALID(attempt(quoin_append(KEY, bad, KEY)), "suffix");
    INVALID(attempt(quoin_append(KEY, KEY, bad)), "value");
    INVALID(attempt(quoin_claim(bad, KEY, 1, 1)), "items");
    INVALID(attempt(quoin_claim_and_delete(KEY, bad, 1)), "marks");
    INVALID(attempt(quoin_claim_wait(bad, KEY, 1)), "items");
    INVALID(attempt(quoin_watch_key(bad)), "key");
    INVALID(attempt(quoin_watch_prefix(bad)), "prefix");
    INVALID(attempt(quoin_watch_range(KEY, bad)), "end");
    INVALID(attempt(quoin_lock(bad, LONG_SECONDS)), "name");
    INVALID(attempt(quoin_try_lock(bad, LONG_SECONDS)), "name");
    INVALID(attempt(quoin_campaign(KEY, bad, LONG_SECONDS)), "value");
    INVALID(attempt(quoin_leader(bad)), "name");
    INVALID(attempt(quoin_leader_change(bad, 0)), "name");
    INVALID(attempt(quoin_cache_prefix(bad, LONG_MS)), "prefix");

    // Neither an option nor a transaction around it hides the first error.
    INVALID(attempt(txn_with(txn_with(quoin_with_limit(quoin_put(KEY, bad), 1)))), "value");
    quoin_request *txn = quoin_txn();
    quoin_txn_if(txn, bad, QUOIN_VERSION, QUOIN_EQUAL, 0);
    INVALID(attempt(txn), "key");
    txn = quoin_txn();
    quoin_txn_if_value(txn, KEY, QUOIN_EQUAL, bad);
    quoin_txn_then(txn, quoin_put(KEY, KEY));
    INVALID(attempt(txn), "value");
}

static void options_are_refused_where_they_mean_nothing(void) {
    INVALID(attempt(quoin_with_lease(quoin_get(KEY), 1)), "lease");
    INVALID(attempt(quoin_with_lease(quoin_lock(KEY, LONG_SECONDS), 1)), "lease");
    INVALID(attempt(quoin_with_previous(quoin_add(KEY, 1))), "previous");
    INVALID(attempt(quoin_with_revision(quoin_delete(KEY), 1)), "revision");
    INVALID(attempt(quoin_with_limit(quoin_delete_prefix(KEY), 1)), "limit");
    INVALID(attempt(quoin_with_serializable(quoin_txn())), "serializable");
    INVALID(attempt(quoin_with_keys_only(quoin_watch_key(KEY))), "keys_only");
    INVALID(attempt(quoin_with_count_only(quoin_delete(KEY))), "count_only");
    INVALID(attempt(quoin_with_descending(quoin_claim_and_delete(KEY, OTHER, 1))), "descending");
    INVALID(attempt(quoin_with_floor(quoin_put(KEY, KEY), 0)), "floor");
    INVALID(attempt(quoin_with_ceiling(quoin_lease_grant(LONG_SECONDS), 0)), "ceiling");
    INVALID(attempt(txn_with(quoin_with_deadline_ms(quoin_get(KEY), LONG_MS))), "deadline");

    quoin_request *(*const flags[])(quoin_request *) = {
        quoin_with_previous,   quoin_with_serializable, quoin_with_keys_only,
        quoin_with_count_only, quoin_with_descending,
    };
    quoin_request *(*const numbers[])(quoin_request *, int64_t) = {
        quoin_with_lease, quoin_with_revision, quoin_with_limit, quoin_with_floor, quoin_with_ceiling,
    };
    for (size_t index = 0; index < 5; index++) {
        INVALID(attempt(flags[index](nullptr)), "request");
        INVALID(attempt(numbers[index](nullptr, 1)), "request");
    }
    INVALID(attempt(quoin_with_deadline_ms(nullptr, LONG_MS)), "request");
}

static void transactions_refuse_what_they_cannot_contain(void) {
    INVALID(attempt(txn_with(nullptr)), "operation");
    INVALID(attempt(txn_with(quoin_compact(1))), "transaction");
    INVALID(attempt(txn_with(quoin_lease_renew(1))), "transaction");
    INVALID(attempt(txn_with(quoin_lease_revoke(1))), "transaction");
    INVALID(attempt(txn_with(quoin_claim_wait(KEY, OTHER, 1))), "transaction");
    INVALID(attempt(txn_with(quoin_watch_key(KEY))), "transaction");
    quoin_request *request = quoin_txn();
    quoin_txn_if(request, KEY, QUOIN_LEASE + 1, QUOIN_EQUAL, 0);
    INVALID(attempt(request), "field");
    request = quoin_txn();
    quoin_txn_if_value(request, KEY, QUOIN_GREATER + 1, KEY);
    INVALID(attempt(request), "relation");
    request = quoin_put(KEY, KEY);
    quoin_txn_if(request, KEY, QUOIN_VERSION, QUOIN_EQUAL, 0);
    INVALID(attempt(request), "txn");
    request = quoin_get(KEY);
    quoin_txn_then(request, quoin_get(KEY));
    INVALID(attempt(request), "txn");

    // Recursion over this many would overflow the stack.
    request = quoin_txn();
    for (size_t depth = 0; depth < 100'000; depth++) {
        request = txn_with(request);
    }
    INVALID(attempt(request), "nest");
}

static void handles_must_exist_and_be_of_the_right_kind(void) {
    INVALID(attempt(quoin_watch_next(nullptr)), "watch");
    INVALID(attempt(quoin_hold_proclaim(nullptr, KEY)), "hold");
    INVALID(attempt(quoin_hold_wait_for_loss(nullptr)), "hold");
    INVALID(attempt(quoin_hold_release(nullptr)), "hold");
    INVALID(quoin_hold_check(nullptr), "hold");
    quoin_request *txn = quoin_txn();
    quoin_txn_if_held(txn, nullptr);
    INVALID(attempt(txn), "hold");

    quoin_hold *lease = quoin_result_take_hold(CALL(quoin_keep_lease(LONG_SECONDS)));
    INVALID(attempt(quoin_hold_proclaim(lease, KEY)), "leader");
    txn = quoin_txn();
    quoin_txn_if_held(txn, lease);
    INVALID(attempt(txn), "lock");
    quoin_client *other = connect_to(server.url, nullptr);
    INVALID(call_with(other, quoin_hold_release(lease), nullptr), "another client");
    quoin_client_free(other);
    quoin_hold_free(lease);

    quoin_result *result = nullptr;
    INVALID(attempt(quoin_cache_prefix(KEY, 0)), "staleness");
    INVALID(attempt(quoin_cache_sync(nullptr)), "cache");
    INVALID(quoin_cache_get(nullptr, KEY, &result), "cache");
    INVALID(quoin_cache_list(nullptr, &result), "cache");
    quoin_cache *cache = quoin_result_take_cache(CALL(quoin_cache_prefix(KEY, LONG_MS)));
    INVALID(quoin_cache_get(cache, OTHER, &result), "prefix");
    INVALID(quoin_cache_get(cache, T(nullptr), &result), "key");
    INVALID(quoin_cache_get(cache, KEY, nullptr), "result");
    INVALID(quoin_cache_list(cache, nullptr), "result");
    CHECK(result == nullptr);
    quoin_cache_free(cache);
}

void test_arguments(void) {
    accessors_accept_null();
    expect_empty(nullptr);
    expect_empty(CALL(quoin_put(KEY, KEY)));
    functions_without_a_result_accept_null();
    the_longest_times_do_not_overflow();

    const int64_t version = only_pair(CALL(quoin_get(KEY))).version;
    calls_refuse_null();
    a_client_refuses_bad_options();
    requests_refuse(quoin_text(nullptr));
    requests_refuse((quoin_bytes){nullptr, 1});
    // A length that has become negative must cause neither an allocation nor a read.
    requests_refuse((quoin_bytes){"", SIZE_MAX});
    options_are_refused_where_they_mean_nothing();
    transactions_refuse_what_they_cannot_contain();
    handles_must_exist_and_be_of_the_right_kind();
    CHECK(only_pair(CALL(quoin_get(KEY))).version == version);
}
